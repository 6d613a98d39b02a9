//go:build unix

package main

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

func wantAccess(t *testing.T, url string, want bool) {
	t.Helper()
	store, err := daemonlock.OpenStore(t.Context(), url)
	if err == nil {
		must(t, store.Close())
	}
	if (err == nil) != want {
		t.Errorf("OpenStore(%s) = %v; want success = %v", url, err, want)
	}
}

func TestReload(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	tokens := dir + "/tokens"
	rotate := func() (secret string) {
		_, err := certtest.New(dir, "server")
		must(t, err)
		return writeToken(t, tokens)
	}
	first := rotate()
	p := startDaemon(t, "--tokens", tokens, "--tls-cert", dir+"/server.crt", "--tls-key", dir+"/server.key")
	url := func(secret string) string {
		return "holdfasts://:" + secret + "@" + p.Addr() + "?ca=" + dir + "/ca.crt"
	}
	reload := func(message string) {
		must(t, p.Signal(syscall.SIGHUP))
		p.waitForLog(message)
	}
	wantAccess(t, url(first), true)

	second := rotate()
	reload("reloaded the access tokens")
	wantAccess(t, url(first), false)
	wantAccess(t, url(second), true)

	writeFile(t, tokens, "malformed")
	writeFile(t, dir+"/server.key", "malformed")
	reload("keeping the previous access tokens")
	wantAccess(t, url(second), true)

	writeFile(t, tokens, "")
	reload("rejecting all callers")
	wantAccess(t, url(second), false)
	wantAccess(t, url(""), false)
}

func TestTokensApplyWithoutTLS(t *testing.T) {
	t.Parallel()
	p := newDaemon(t)
	socket, tokens := p.Dir+"/socket", p.Dir+"/tokens"
	writeFile(t, p.Dir+"/secret", writeToken(t, tokens))
	p.args = []string{"--listen", socket + ",:0", "--socket-mode", "660", "--tokens", tokens, "--allow-plaintext"}
	must(t, p.Start())
	must(t, p.Restart()) // leaves a stale socket
	for _, url := range []string{"holdfast+unix://" + socket, "holdfast://" + p.Addr()} {
		wantAccess(t, url, false)
		wantAccess(t, url+"?password_file="+p.Dir+"/secret", true)
	}
	info, err := os.Stat(socket)
	must(t, err)
	if got := info.Mode().Perm(); got != 0o660 {
		t.Errorf("the socket has mode %#o, want 0660", got)
	}
}

func TestUnsafeTokenFileIsReported(t *testing.T) {
	t.Parallel()
	const warning = "other users can write to the token file"
	tokens := t.TempDir() + "/tokens"
	writeToken(t, tokens)
	p := startDaemon(t, "--store", "memory://", "--tokens", tokens)
	if strings.Contains(readFile(t, p.Log), warning) {
		t.Error("a private token file was reported")
	}
	must(t, os.Chmod(tokens, 0o666))
	must(t, p.Signal(syscall.SIGHUP))
	p.waitForLog(warning)
}

func TestTokenCommandSettings(t *testing.T) {
	t.Parallel()
	output, err := daemonCommand(t.Context(), "token", "shop", "--expires", "2999-01-31", "--max-locks", "5").Output()
	must(t, err)
	if want := " expires=2999-01-31 max-locks=5\n"; !strings.HasSuffix(string(output), want) {
		t.Errorf("the line %q does not end with %q", output, want)
	}
}
