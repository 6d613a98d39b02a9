package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
)

// binary is the command as users get it: all tests run it.
var binary string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "holdfast")
	if err == nil {
		binary = filepath.Join(dir, "holdfast")
		build := exec.Command("go", "build", "-buildvcs=false", "-o", binary, ".")
		build.Stderr = os.Stderr
		err = build.Run()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

// shop is a place where the command is used: a store, by its URL, and an empty directory.
type shop struct {
	*testing.T
	store, dir string
}

func fileShop(t *testing.T) *shop {
	t.Parallel()
	return &shop{t, "file://" + t.TempDir(), t.TempDir()}
}

// redisShop has a server of its own, and a user with a password.
func redisShop(t *testing.T) (*shop, *redistest.Server) {
	t.Parallel()
	server, err := redistest.Start("--appendonly", "yes",
		"--user", "shop", "on", ">hunter2", "~*", "&*", "+@all")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	return &shop{t, "redis://shop:hunter2@" + server.Addr(), t.TempDir()}, server
}

func eachShop(t *testing.T, test func(*shop)) {
	t.Run("file", func(t *testing.T) { test(fileShop(t)) })
	t.Run("redis", func(t *testing.T) {
		s, _ := redisShop(t)
		test(s)
	})
}

// process is a command that was started.
type process struct {
	*exec.Cmd
	shop   *shop
	output *os.File // stdout and stderr
}

// start starts holdfast.
func (s *shop) start(args ...string) *process { return s.launch(binary, args...) }

// launch starts any program; holdfast is in its PATH.
func (s *shop) launch(name string, args ...string) *process {
	s.Helper()
	output, err := os.CreateTemp(s.TempDir(), "")
	if err != nil {
		s.Fatal(err)
	}
	p := &process{Cmd: exec.Command(name, args...), shop: s, output: output}
	p.Env = append(os.Environ(), "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"), "HOLDFAST_STORE="+s.store)
	p.Dir, p.Stdout, p.Stderr = s.dir, output, output
	if err := p.Start(); err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() {
		_ = p.Process.Kill()
		_ = p.Wait()
		_ = output.Close()
	})
	return p
}

func (p *process) text() string {
	text, _ := os.ReadFile(p.output.Name())
	return string(text)
}

// says waits for a text in the output.
func (p *process) says(text string) {
	p.shop.Helper()
	p.shop.until(fmt.Sprintf("%q from %q", text, p.Args[1:]), func() bool { return strings.Contains(p.text(), text) })
}

// ends waits for the end, which must be with a status, or by signal n: 128 + n. All texts must be in the output.
func (p *process) ends(status int, texts ...string) string {
	p.shop.Helper()
	_ = p.Wait()
	code := p.ProcessState.ExitCode()
	if s, _ := p.ProcessState.Sys().(syscall.WaitStatus); s.Signaled() {
		code = 128 + int(s.Signal())
	}
	all := p.text()
	if code != status {
		p.shop.Errorf("%q: status %d, want %d: %s", p.Args[1:], code, status, all)
	}
	for _, text := range texts {
		if !strings.Contains(all, text) {
			p.shop.Errorf("%q: %q lacks %q", p.Args[1:], all, text)
		}
	}
	return all
}

// until polls for up to a minute: the machine may be busy.
func (s *shop) until(what string, done func() bool) {
	s.Helper()
	for end := time.Now().Add(time.Minute); !done(); <-time.After(5 * time.Millisecond) {
		if time.Now().After(end) {
			s.Fatalf("waited in vain for %s", what)
		}
	}
}
