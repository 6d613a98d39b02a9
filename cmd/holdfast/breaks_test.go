//go:build unix

package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// breakHolder breaks the current holder of a lock.
func (e *env) breakHolder(prefix, name, reason string) {
	e.Helper()
	var lock struct{ Holders []struct{ Token string } }
	must(e.T, json.Unmarshal([]byte(e.start("show", "--json", prefix+name).wantExit(0)), &lock))
	e.start("break", "--prefix", prefix, name, "--token", lock.Holders[0].Token, "--reason", reason).wantExit(0)
}

func TestShowSaysWhoBrokeTheLock(t *testing.T) {
	forEachStore(t, func(e *env) {
		for _, reason := range []string{"first", "stuck\x1b[2J at night"} {
			holder, _, _ := e.hold("--ttl", "6s", "--prefix", "shop/", "L")
			e.breakHolder("shop/", "L", reason)
			holder.wantExit(77)
		}
		year := time.Now().Format(" at 2006-")
		out := e.start("show", "--prefix", "shop/", "L").
			wantExit(0, "L is free\n  last broken by ", year, `: stuck\x1b[2J at night (the holder was web1/job[77]`)
		if direct := !strings.HasPrefix(e.store, "holdfast"); direct && !strings.Contains(out, operatorLabel()) {
			e.Errorf("%q does not name %s", out, operatorLabel())
		}
		e.start("show", "--json", "shop/L").wantExit(0, `"last_break":{"time":"`, `"reason":"stuck\u001b[2J at night"`)

		for _, other := range []string{"L", "shop/", "shop/L2"} {
			if out := e.start("show", other).wantExit(0); strings.Contains(out, "broken") {
				e.Errorf("show %s printed %q", other, out)
			}
		}
	})
}

func TestJobsSaysWhoBrokeARun(t *testing.T) {
	forEachStore(t, func(e *env) {
		for name, schedule := range map[string]string{"hourly": "--at-least=1h", "daily": "--once-per=day"} {
			cron := []string{"cron", "--one-host", "--ttl", "6s", schedule, name, "--"}
			hung := e.start(append(cron, "sh", "-c", "echo up; sleep 60")...)
			hung.waitForOutput("up")
			e.breakHolder("", name, "stuck at night")
			hung.wantExit(77)
			e.start(append(cron, "echo", "ran")...).wantExit(0, "ran")

			out := e.start("jobs", name).wantExit(0, "failed (lock lost); broken by ", ": stuck at night\n")
			if strings.Count(out, "broken") != 1 {
				e.Errorf("only one run was broken:\n%s", out)
			}
			e.start("jobs", "--json", name).wantExit(0, `"break":{"time":"`, `"reason":"stuck at night"`)
		}
	})
}

func TestBrokenLockOfPeriodIsNoOutage(t *testing.T) {
	e := newFileEnv(t)
	hung := e.start("cron", "--one-host", "--ttl", "6s", "--once-per=day", "report", "--", "sh", "-c", "echo up; sleep 60")
	hung.waitForOutput("up")
	var period struct{ Name string }
	must(t, json.Unmarshal([]byte(e.start("ls", "--json", "once/").wantExit(0)), &period))
	e.breakHolder("", period.Name, "stuck")
	hung.wantExit(77, "lost lock report while the command was running: the lock of its period expired or was broken")
	e.start("show", period.Name).wantExit(0, "last broken by ", ": stuck")
}
