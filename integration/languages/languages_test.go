// Package languages_test runs the programs that docs/daemon/clients/php.md and its sisters show, on a real daemon.
package languages_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// start starts a server that ends with the test.
func start(t *testing.T, serves func() bool, command string, args ...string) *testserver.Process {
	t.Helper()
	p := &testserver.Process{Log: filepath.Join(t.TempDir(), "log")}
	err := p.Start(exec.Command(command, args...))
	if err == nil {
		t.Cleanup(p.Kill)
		err = p.WaitReady(serves)
	}
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// startDaemon gives a client of a daemon whose locks are free within a minute only if they are let go.
func startDaemon(t *testing.T) *redis.Client {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "holdfastd")
	build := exec.Command("go", "build", "-C", "../../cmd", "-o", binary, "./holdfastd")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	address := testserver.Addr(testserver.FreePort())
	client := redis.NewClient(&redis.Options{Addr: address, ReadTimeout: -1})
	t.Cleanup(func() { client.Close() })
	start(t, func() bool { return client.Ping(t.Context()).Err() == nil }, binary,
		"--store", "memory://", "--ttl", "1h", "--redis-listen", address, "--listen", testserver.Addr(testserver.FreePort()))
	return client
}

// program writes a program of this folder to another, for this daemon and with a change.
func program(t *testing.T, name string, daemon *redis.Client, before, after string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := strings.Cut(daemon.Options().Addr, ":")
	changed := strings.NewReplacer("4654", port, before, after).Replace(string(text))
	path := filepath.Join(t.TempDir(), name)
	if err = os.WriteFile(path, []byte(changed), 0o644); err != nil || !strings.Contains(changed, after) {
		t.Fatal("not written, or not changed: ", path, err)
	}
	return path
}

// wantFree takes the lock of the programs, which nobody may have for long, and lets it go.
func wantFree(t *testing.T, daemon *redis.Client) {
	t.Helper()
	conn := daemon.Conn() // goes back to the pool, and would keep the lock there
	defer conn.Close()
	err := conn.Do(t.Context(), "LOCK", "orders/42", "WAIT", "60000").Err()
	if err = errors.Join(err, conn.Do(t.Context(), "UNLOCK", "orders/42").Err()); err != nil {
		t.Error("still held: ", err)
	}
}

func TestPrograms(t *testing.T) {
	daemon := startDaemon(t)
	for _, p := range []struct{ page, name, command, work, longWork string }{
		{"php.md", "lock.php", "php", `"working\n";`, `"working\n"; sleep(100);`},
		{"python.md", "lock.py", "/usr/bin/python3", "flush=True)", "flush=True); import time; time.sleep(100)"},
		{"node.md", "lock.js", "node", "log('working');", "log('working'); await new Promise((r) => setTimeout(r, 1e5));"},
		{"shell.md", "lock.sh", "bash", "echo working", "echo working; sleep 100"},
	} {
		t.Run(p.name, func(t *testing.T) {
			text, _ := os.ReadFile(p.name)
			page, err := os.ReadFile("../../docs/daemon/clients/" + p.page)
			_, block, _ := bytes.Cut(page, []byte("```"))
			if _, block, _ = bytes.Cut(block, []byte("\n")); err != nil || !bytes.HasPrefix(block, append(text, "```\n"...)) {
				t.Errorf("docs/%s does not begin with %s: %v", p.page, p.name, err)
			}

			cmd := exec.Command(p.command, program(t, p.name, daemon, "orders/42", "orders/42"))
			cmd.Env = append(os.Environ(), "NODE_PATH=/usr/share/nodejs")
			if out, err := cmd.CombinedOutput(); err != nil || string(out) != "working\n" {
				t.Errorf("%v: %s", err, out)
			}

			// Killed at work.
			cmd = exec.Command(p.command, program(t, p.name, daemon, p.work, p.longWork))
			cmd.Env = append(os.Environ(), "NODE_PATH=/usr/share/nodejs")
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			out, err := cmd.StdoutPipe()
			if err == nil {
				err = cmd.Start()
			}
			if err != nil {
				t.Fatal(err)
			}
			defer syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // what it has started
			if line, err := bufio.NewReader(out).ReadString('\n'); line != "working\n" {
				t.Error(line, err)
			}
			if err = daemon.Do(t.Context(), "LOCK", "orders/42").Err(); !errors.Is(err, redis.Nil) {
				t.Error("not held at work: ", err)
			}
			cmd.Process.Kill()
			wantFree(t, daemon)
		})
	}
}

// A worker of php-fpm lives on when a script ends, but its lock does not.
func TestPHPFPM(t *testing.T) {
	daemon := startDaemon(t)
	dir := t.TempDir()
	me, _ := user.Current()
	socket, config := filepath.Join(dir, "socket"), filepath.Join(dir, "config")
	os.WriteFile(config, fmt.Appendf(nil, "[global]\ndaemonize = no\nerror_log = /dev/stderr\n[www]\nuser = %s\n"+
		"listen = %s\npm = static\npm.max_children = 1\n", me.Username, socket), 0o600)
	request := func(script string) string {
		cmd := exec.Command("cgi-fcgi", "-bind", "-connect", socket)
		cmd.Env = []string{"REQUEST_METHOD=GET", "SCRIPT_FILENAME=" + script}
		out, _ := cmd.CombinedOutput()
		return string(out)
	}
	fpm, _ := filepath.Glob("/usr/sbin/php-fpm*")
	if len(fpm) == 0 {
		t.Fatal("no php-fpm: make servers installs it")
	}
	listens := func() bool { _, err := os.Stat(socket); return err == nil }
	server := start(t, listens, fpm[0], "--allow-to-run-as-root", "--fpm-config", config)
	defer func() { // its workers would outlive a kill
		server.Signal(syscall.SIGTERM)
		if err := testserver.WaitFor("php-fpm ends", func() bool { return !listens() }); err != nil {
			t.Error(err)
		}
	}()
	for range 2 {
		if out := request(program(t, "lock.php", daemon, `"working\n";`, `"working\n"; nothing();`)); !strings.Contains(
			out, "working") || !strings.Contains(out, "nothing()") {
			t.Error(out)
		}
		wantFree(t, daemon)
	}
}
