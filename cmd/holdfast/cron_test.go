package main

import (
	"strings"
	"syscall"
	"testing"
)

func TestCron(t *testing.T) {
	e := newDaemonEnv(t)
	var hosts []*process
	for range 4 {
		hosts = append(hosts, e.start("cron", "--ttl", "2h", "job", "--", "sh", "-c", "echo ran >>log"))
	}
	skipped := 0
	for _, p := range hosts {
		skipped += strings.Count(p.wantExit(0), "; skipped")
	}
	if e.log() != "ran\n" || skipped != 3 {
		t.Errorf("%d hosts skipped the job, log %q", skipped, e.log())
	}
	e.start("cron", "--ttl", "1h", "--at-least", "1s", "quick", "--", "false").wantExit(1)
	e.waitFor("the next run", func() bool { return e.start("cron", "quick", "--", "echo", "ran").wantExit(0) == "ran\n" })
}

func TestCronOneHost(t *testing.T) {
	e := newFileEnv(t)
	e.start("cron", "--one-host", "--ttl", "1h", "job", "--", "true").wantExit(0)

	p := e.start("cron", "--one-host", "--at-least", "1h", "job", "--", "sh", "-c", "trap '' TERM; echo ran; exit 3")
	p.waitForOutput("ran")
	e.start("cron", "--one-host", "job", "--", "true").wantExit(0, "; skipped")
	_ = p.Process.Signal(syscall.SIGTERM)
	p.wantExit(3)
}
