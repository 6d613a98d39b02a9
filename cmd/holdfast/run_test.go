package main

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// hold starts a run that says its token, and ends when release is called.
func (s *shop) hold(flags ...string) (p *process, token string, release func()) {
	s.Helper()
	gate := filepath.Join(s.TempDir(), "gate")
	args := append([]string{"run", "--label", "web1/job[77]"}, flags...)
	p = s.start(append(args, "--", "sh", "-c", `echo $HOLDFAST_TOKEN up; until [ -e $0 ]; do sleep 0.01; done`, gate)...)
	p.says("up")
	return p, strings.Fields(p.text())[0], func() { _ = os.WriteFile(gate, nil, 0o600) }
}

func TestRun(t *testing.T) {
	eachShop(t, func(s *shop) {
		holder, token, release := s.hold("L")
		s.start("run", "--wait", "0", "L", "--", "echo", "ran").
			ends(75, "L is held by web1/job[77] for ", ", token "+token)
		s.start("run", "--wait", "1s", "L", "--", "echo", "ran").ends(76, "waited 1s in vain: L is held by web1/job[77]")
		skip := []string{"run", "--wait", "0", "--on-busy", "skip", "L", "--", "echo", "ran"}
		s.start(skip...).ends(0, "held by web1/job[77]", "; skipped")
		if out := s.start(slices.Insert(skip, 1, "--quiet")...).ends(0); out != "" {
			t.Errorf("--quiet says %q", out)
		}
		waiter := s.start("run", "L", "--", "sh", "-c", "echo $HOLDFAST_TOKEN")
		quitter := s.start("run", "L", "--", "echo", "ran")
		s.until("two waiters, if the store knows them", func() bool {
			return strings.HasPrefix(s.store, "file") || strings.Count(s.start("show", "L").ends(0), "waits: ") == 2
		})
		_ = quitter.Process.Signal(syscall.SIGTERM)
		quitter.ends(143)
		release()
		holder.ends(0)
		first, _ := strconv.ParseUint(token, 10, 64)
		if next, err := strconv.ParseUint(strings.TrimSpace(waiter.ends(0)), 10, 64); err != nil || next <= first {
			t.Errorf("token %d after %d: %v", next, first, err)
		}
		s.start("run", "--wait", "0", "L", "--", "sh", "-c", "exit 200").ends(200)
		s.start("run", "--wait", "0", "L", "--", "sh", "-c", "kill -9 $$").ends(137)
		s.start("show", "L").ends(0, "L is free")
	})
}

func TestSharedAndSlots(t *testing.T) {
	eachShop(t, func(s *shop) {
		s.hold("--shared", "L")
		s.start("run", "--shared", "--wait", "0", "L", "--", "echo", "ran").ends(0, "ran")
		s.start("run", "--wait", "0", "L", "--", "true").ends(75)
		s.hold("--slots", "2", "S")
		s.start("ls").ends(0, "1/2", "shared")
		s.hold("--slots", "2", "S")
		s.start("run", "--slots", "2", "--wait", "0", "S", "--", "true").
			ends(75, "S has 2/2 permits held, by web1/job[77]", "; and 1 more")
	})
}

// A run within a run of the same name just runs, and the command has all that was in the environment.
func TestRunWithinRun(t *testing.T) {
	eachShop(t, func(s *shop) {
		s.launch("bash", "-c", `export EMPTY= LINES=$'a\nb'; f() { echo; }; export -f f
			look() { "$@" bash -c 'env | grep -v -e ^HOLDFAST_ -e ^_= | sort'; }
			diff <(look env) <(look holdfast run L --)`).ends(0)
		s.start("run", "L", "--", "sh", "-c", `holdfast run M -- holdfast run --wait 0 L -- echo inner && holdfast show L`).
			ends(0, "inner\nL is held by ")
		s.start("run", "--slots", "2", "L", "--", "holdfast", "run", "L", "--", "echo", "ran").
			ends(64, "an enclosing run holds L (semaphore)")
		s.start("elect", "E", "--", "holdfast", "elect", "E", "--", "echo", "inner").ends(0, "inner")
	})
}

// A broken lock is free at once, and its command ends.
func TestBreak(t *testing.T) {
	s, _ := redisShop(t)
	holder, token, _ := s.hold("--ttl", "6s", "L")
	watch := s.start("watch")
	watch.says("held     L")
	s.start("break", "L", "--token", "1").ends(1, "nothing was changed: L is held by web1/job[77]")
	s.start("break", "L", "--token", token, "--reason", "it hangs").ends(0, "L was taken from web1/job[77]: it hangs")
	s.start("run", "--wait", "0", "L", "--", "echo", "ran").ends(0, "ran")
	holder.ends(77, "the lock was lost while the command ran")
	watch.says("released L")
	_ = watch.Process.Signal(syscall.SIGTERM)
	watch.ends(0)
	s = &shop{t, "file://" + s.TempDir(), s.dir}
	_, token, _ = s.hold("L")
	s.start("break", "L", "--token", token).ends(64, "by ending its process: L is held by web1/job[77]")
}

func TestStoreAway(t *testing.T) {
	s, server := redisShop(t)
	holder, _, _ := s.hold("--ttl", "2s", "--grace", "100ms", "L")
	server.Signal(syscall.SIGSTOP)
	holder.ends(77, "the lock was lost while the command ran")
	server.Kill()
	out := s.start("run", "--wait", "0", "L", "--", "true").ends(69, "redis://"+server.Addr())
	if strings.Contains(out, "hunter2") {
		t.Errorf("the password is shown: %s", out)
	}
	waiter := s.start("run", "--wait", "1h", "L", "--", "echo", "ran")
	waiter.says("trying again")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	waiter.ends(0, "ran")
}

// Many hosts start a job: one runs it. Its lock runs out, so the next run is not lost.
func TestCron(t *testing.T) {
	s, _ := redisShop(t)
	var all []*process
	for range 8 {
		all = append(all, s.start("cron", "--ttl", "2m", "job", "--", "sh", "-c", "echo ran >>log"))
	}
	skipped := 0
	for _, p := range all {
		skipped += strings.Count(p.ends(0), "; skipped")
	}
	s.start("cron", "--ttl", "3s", "quick", "--", "true").ends(0)
	s.start("cron", "--wait", "1h", "quick", "--", "sh", "-c", "echo ran >>log").ends(0)
	if log, _ := os.ReadFile(filepath.Join(s.dir, "log")); string(log) != "ran\nran\n" || skipped != 7 {
		t.Errorf("%d skipped, log %q", skipped, log)
	}
}

// Where a lock ends with its process, that stays for as long.
func TestCronOfOneHost(t *testing.T) {
	s := fileShop(t)
	s.start("cron", "job", "--", "true").ends(64, "--one-host")
	p := s.start("cron", "--one-host", "--ttl", "1h", "job", "--", "sh", "-c", "echo ran; exit 3")
	p.says("ran")
	s.start("cron", "--one-host", "job", "--", "true").ends(0, "; skipped")
	s.until("the end of the command", func() bool {
		_ = p.Process.Signal(syscall.SIGTERM)
		return strings.Contains(s.start("show", "job").ends(0), "free")
	})
	p.ends(3)
}

func TestElect(t *testing.T) {
	eachShop(t, func(s *shop) {
		s.start("elect", "E", "--", "sh", "-c", "echo $HOLDFAST_TOKEN; echo >>n; [ $(wc -l <n) = 2 ]").
			ends(0, "the command ended with status 1; standing for election again")
		work := []string{"elect", "E", "--", "sh", "-c", `trap "sleep 0.1; rmdir lead; exit 0" TERM
			mkdir lead || echo TWO; echo leads; while :; do sleep 0.01; done`}
		a := s.start(work...)
		a.says("leads")
		b := s.start(work...)
		s.start("show", "leader/E").ends(0, "leader/E is held by ")
		_ = a.Process.Signal(syscall.SIGTERM)
		a.ends(0)
		b.says("leads")
		_ = b.Process.Signal(syscall.SIGTERM)
		if out := b.ends(0); strings.Contains(out, "TWO") {
			t.Error(out)
		}
	})
}

func TestRunSeveralNames(t *testing.T) {
	eachShop(t, func(s *shop) {
		p, _, release := s.hold("B", "A")
		s.start("ls").ends(0, "A ", "B ")
		s.start("run", "--wait", "0", "B", "--", "echo", "ran").ends(75, "B is held by web1/job[77]")
		release()
		p.ends(0)
		var all []*process
		for i := range 10 { // in both orders: nobody waits for somebody who waits for him
			names := []string{"A", "B"}
			all = append(all, s.start("run", names[i%2], names[1-i%2], "--", "true"))
		}
		for _, p := range all {
			p.ends(0)
		}
	})
}

func TestStoreIsDown(t *testing.T) {
	s := fileShop(t)
	const down = "redis://127.0.0.1:1"
	s.start("run", "--store", down, "--wait", "0", "L", "--", "echo", "ran").ends(69, "connection refused")
	s.start("run", "--store", down, "--fail-open", "--ttl", "300ms", "L", "--", "sh", "-c", "sleep 0.5; echo ran").
		ends(0, "going on WITHOUT the lock L", "ran") // it was renewed meanwhile
	s.hold("L")
	s.start("run", "--store", down, "--fallback", s.store, "--wait", "0", "L", "--", "echo", "ran").
		ends(75, "L is held by web1/job[77]")
	s.start("run", "--store", down, "--fallback", s.store, "M", "--", "echo", "ran").
		ends(0, "M is held in the second one", "ran")
	s.start("run", "--fallback", s.store, "--fail-open", "M", "--", "true").ends(64, "exclude each other")
	s.start("run", "--fallback", down, "M", "--", "echo", "ran").ends(0, "connection refused", "ran")

	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	s.start("run", "--store", "redis://"+silent.Addr().String(), "--fallback", s.store, "--wait", "2s", "M", "--",
		"echo", "ran").ends(0, "M is held in the second one", "ran")
}
