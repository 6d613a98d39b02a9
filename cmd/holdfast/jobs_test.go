//go:build unix

package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/internal/runrecord"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// waitForJob waits until the job has the given state and its latest run the given outcome.
func (e *env) waitForJob(name string, state jobs.State, outcome jobs.Outcome) {
	e.Helper()
	e.waitFor(fmt.Sprintf("%s to be %s after a run that is %s", name, state, outcome), func() bool {
		p := e.start("jobs", "--json", name)
		_ = p.Wait()
		var job jobs.Job
		_ = json.Unmarshal([]byte(p.text()), &job)
		if job.State == state && job.Runs[0].Outcome == outcome {
			return true
		}
		<-time.After(300 * time.Millisecond) // each attempt starts a process
		return false
	})
}

// testJobRecords takes jobs through every state. Their names begin with prefix.
func testJobRecords(e *env, prefix string) {
	cron := func(name string, args ...string) *process {
		return e.start(append([]string{"cron", "--one-host", prefix + name}, args...)...)
	}
	hung := cron("hung", "--expect", "1s", "--", "sleep", "600")
	cron("stopped", "--expect", "1s", "--", "true").wantExit(0)
	cron("report", "--expect", "24h", "--", "sh", "-c", "exit 3").wantExit(3)
	e.waitForJob(prefix+"report", jobs.Failing, jobs.Failed)
	cron("report", "--expect", "24h", "--", "true").wantExit(0)
	e.waitForJob(prefix+"report", jobs.OK, jobs.Succeeded)
	e.start("jobs", "--exit-code", prefix+"report").wantExit(0, "report is ok", "every 24h", "failed (exit status 3)")

	e.waitForJob(prefix+"stopped", jobs.Overdue, jobs.Succeeded)
	e.waitForJob(prefix+"hung", jobs.Hung, jobs.InProgress)
	cron("hung", "--", "true").wantExit(0, "skipped")
	table := e.start("jobs", "--exit-code", "--prefix", prefix).wantExit(1, fmt.Sprintf("/sleep[%d]", hung.Process.Pid))
	var states []string
	for line := range strings.Lines(table) {
		states = append(states, strings.Fields(line)[1])
	}
	if got, want := strings.Join(states, " "), "STATE hung ok overdue"; got != want {
		e.Errorf("the states are %q, want %q:\n%s", got, want, table)
	}
	_ = hung.Process.Signal(syscall.SIGTERM)
	hung.wantExit(143)

	e.start("jobs", "--retire", prefix+"stopped").wantExit(0)
	e.start("jobs", "--retire", prefix+"stopped").wantExit(1, "no record")
	e.start("jobs", prefix+"stopped").wantExit(1, "no record")
}

func TestJobRecords(t *testing.T) { forEachStore(t, func(e *env) { testJobRecords(e, "") }) }

func TestJobRecordsWithPrefixedTokens(t *testing.T) {
	opts := &server.Options{}
	for _, id := range []server.Identity{
		{Name: "shop", Role: server.RoleUser, Prefix: "shop/"},
		{Name: "bank", Role: server.RoleUser, Prefix: "bank/"},
		{Name: "viewer", Role: server.RoleViewer, Prefix: "shop/"},
	} {
		hash := fmt.Sprintf("%x", sha256.Sum256([]byte(id.Name)))
		opts.AccessTokens = append(opts.AccessTokens, server.AccessToken{Identity: id, Hash: hash})
	}
	e := serveStore(t, storetest.WithMemoryResults(memlock.New()), opts)
	as := func(secret string) *env {
		return &env{t, strings.Replace(e.store, "://", "://:"+secret+"@", 1), e.dir}
	}
	testJobRecords(as("shop"), "shop/")
	as("viewer").start("jobs", "--prefix", "shop/", "report").wantExit(0, "report is ok", "(access token shop)")
	as("viewer").start("jobs", "--retire", "shop/report").wantExit(69, "viewer")
	as("bank").start("jobs").wantExit(0, "no job has been recorded")
	e.start("jobs").wantExit(69, "set HOLDFAST_ACCESS_TOKEN")
}

// testCrashedJob kills a job in each environment. Doing that in step waits out all of the TTLs at once.
func testCrashedJob(envs map[string]*env) {
	var hosts []*process
	for name, e := range envs {
		hosts = append(hosts, e.start("cron", "--one-host", "--ttl", "10s", name, "--", "sleep", "600"))
		e.waitForJob(name, jobs.Running, jobs.InProgress)
	}
	for _, p := range hosts {
		_ = p.Process.Kill()
	}
	for name, e := range envs {
		e.waitForJob(name, jobs.Failing, jobs.Interrupted)
	}
}

func TestCrashedJobIsInterrupted(t *testing.T) { testCrashedJob(map[string]*env{"job": newFileEnv(t)}) }

func TestJobsShowsOnlyTheStatedLimits(t *testing.T) {
	e := newFileEnv(t)
	for range 3 {
		e.start("cron", "--one-host", "resting", "--", "true").wantExit(0)
	}
	e.waitForJob("resting", jobs.OK, jobs.Succeeded)
	e.start("jobs", "resting").wantExit(0, "unknown; set --at-most or --expect", "unknown; set --expect")

	e.start("cron", "--one-host", "--expect", "1h", "--at-most", "45m", "quick", "--", "true").wantExit(0)
	e.waitForJob("quick", jobs.OK, jobs.Succeeded)
	e.start("jobs", "quick").wantExit(0, "hung after    45m", "expected every 1h")
}

func TestJobThatExceedsAtMostIsFailing(t *testing.T) {
	e := newFileEnv(t)
	e.start("cron", "--one-host", "--at-most", "100ms", "job", "--", "sh", "-c", "trap 'exit 0' TERM; sleep 600 & wait").
		wantExit(79)
	e.waitForJob("job", jobs.Failing, jobs.Failed)
}

func TestCronWithFailOpenIsRecorded(t *testing.T) {
	e := newDaemonEnv(t)
	e.start("cron", "--fail-open", "job", "--", "sleep", "600")
	e.waitForJob("job", jobs.Running, jobs.InProgress)
}

func TestJobsWithoutAResultStore(t *testing.T) {
	e := serveStore(t, memlock.New(), nil)
	if output := e.start("cron", "job", "--", "echo", "ran").wantExit(0); output != "ran\n" {
		t.Errorf("the output is %q", output)
	}
	e.start("cron", "--expect", "1h", "other", "--", "true").wantExit(0, "cannot store results")
	e.start("jobs").wantExit(64, "not recorded", "cannot store results")
}

func TestJobsUsage(t *testing.T) {
	e := newFileEnv(t)
	e.start("cron", "--one-host", "--expect", "1d", "job", "--", "true").wantExit(64, "use 24h")
	e.start("cron", "--one-host", "--expect", "100000h", "job", "--", "true").wantExit(64, "100000h")
	e.start("jobs", "--retire").wantExit(64, "NAME")
}

func TestCorruptJobRecordFailsTheCheck(t *testing.T) {
	results := once.NewMemoryStore()
	_, err := results.CompareAndSwap(t.Context(), format.AuxLockName(runrecord.JobPrefix+"report", "job"), "",
		`{"version":1,"name":"rep`, time.Hour)
	storetest.Must(t, err)
	provide := func(context.Context) (driver.ResultStore, error) { return results, nil }
	e := serveStore(t, storetest.WithResultsFunc(memlock.New(), provide), nil)
	e.start("jobs", "--exit-code").wantExit(1, "report", "failing", "corrupt")
	e.start("jobs", "--exit-code", "report").wantExit(1, "report is failing: the record is corrupt")
	e.start("jobs", "--retire", "report").wantExit(0)
	e.start("jobs", "--exit-code").wantExit(0)
}
