//go:build unix

package main

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// startDaily starts a script as the job "report", which should succeed once a day.
func (e *env) startDaily(script string, flags ...string) *process {
	cron := []string{"cron", "--one-host", "--once-per", "day", "--zone", storetest.MiddayZone()}
	return e.start(slices.Concat(cron, flags, []string{"report", "--", "sh", "-c", script})...)
}

// wantRuns checks the recorded runs of the job "report", newest first.
func (e *env) wantRuns(want ...jobs.Outcome) {
	e.Helper()
	var job jobs.Job
	must(e.T, json.Unmarshal([]byte(e.start("jobs", "--json", "report").wantExit(0)), &job))
	if !slices.EqualFunc(job.Runs, want, func(run jobs.Run, o jobs.Outcome) bool { return run.Outcome == o }) {
		e.Errorf("the runs are %+v, want %v", job.Runs, want)
	}
}

const printInterruptions = `echo "ran after $HOLDFAST_INTERRUPTIONS"`

func TestOncePerRetriesUntilASuccess(t *testing.T) {
	forEachStore(t, func(e *env) {
		e.startDaily("exit 3").wantExit(3)
		e.startDaily(printInterruptions, "--wait", "forever", "--at-most", "1h").wantExit(0, "ran after 1")
		skip := e.startDaily("exit 3", "--on-busy", "fail").wantExit(0, "has already succeeded; skipped")
		e.wantRuns(jobs.Succeeded, jobs.Failed)

		e.start("once", "--forget", regexp.MustCompile(`jobs/report/\S+`).FindString(skip)).wantExit(0)
		e.startDaily(printInterruptions).wantExit(0, "ran after 0")
	})
}

func TestOncePerSurvivesKilledRunner(t *testing.T) {
	tier.Slow(t)
	e := newDaemonEnv(t)
	runner := e.startDaily("sleep 600", "--ttl", "5s")
	e.waitForJob("report", jobs.Running, jobs.InProgress)
	e.startDaily("exit 3", "--wait", "0").wantExit(0, "; skipped")
	e.startDaily("exit 3", "--wait", "0", "--on-busy", "fail").wantExit(75)

	standby := e.startDaily(printInterruptions)
	must(t, runner.Process.Kill())
	standby.wantExit(0, "ran after 1")
	e.wantRuns(jobs.Succeeded, jobs.Interrupted)
}

func TestOncePerDistrustsCommandThatWasToldToStop(t *testing.T) {
	e := newDaemonEnv(t)
	const script = "trap 'exit 0' TERM; echo started; sleep 600 & wait"
	p := e.startDaily(script)
	p.waitForOutput("started")
	must(t, p.Process.Signal(syscall.SIGTERM))
	p.wantExit(143)
	e.startDaily(script, "--at-most", "200ms").wantExit(79)
	e.startDaily(printInterruptions).wantExit(0, "ran after 2")
}

func TestOncePerCountsCommandThatFinishedWithoutItsLock(t *testing.T) {
	e := newDaemonEnv(t)
	e.startDaily(`holdfast break --token "$HOLDFAST_FENCING_TOKEN" --reason test report`, "--ttl", "1h").wantExit(77)
	e.startDaily("exit 3").wantExit(0, "already succeeded")
}

func TestOncePerReportsUnrecordedSuccess(t *testing.T) {
	e := newDaemonEnv(t)
	e.startDaily(`holdfast once --forget "$(holdfast ls | grep -o 'jobs/report/[0-9-]*')"`).wantExit(81, "may run again")
}

func TestOncePerRefusesBeforeAnyWork(t *testing.T) {
	e := serveStore(t, memlock.New(), nil)
	for flags, want := range map[string]string{
		"--once-per daily":                    `period "daily": must be minute`,
		"--once-per=":                         `period ""`,
		"--once-per day --zone London":        `--zone "London"`,
		"--once-per day --zone=":              `--zone ""`,
		"--zone UTC":                          "only to --once-per",
		"--once-per day --at-least 1m":        "--at-least cannot",
		"--once-per day --limit 2":            "--limit cannot",
		"--once-per day --fail-open":          "--fail-open cannot",
		"--once-per day --fallback file:///x": "--fallback cannot",
		"--once-per day":                      "cannot store results",
	} {
		e.start(strings.Fields("cron "+flags+" report -- false")...).wantExit(64, want)
	}
	const cron = "holdfast cron --one-host --once-per day report -- false"
	e.launch("sh", "-c", "unset HOLDFAST_STORE; "+cron).wantExit(64, "file:///DIRECTORY")
	e.start("run", "report", "--", "sh", "-c", cron).wantExit(64, "an enclosing run holds report")
}

func TestGuideRetriesUntilASuccess(t *testing.T) {
	for name, recipe := range map[string]struct{ page, pattern string }{
		"crontab": {"guides/cron-jobs.md", `\* +/usr/local/bin/holdfast (cron .*--once-per.* --) `},
		"CronJob": {"reference/jobs.md", `command: \[holdfast, (cron, --once-per[^]]* --),`},
	} {
		t.Run(name, func(t *testing.T) {
			e := newDaemonEnv(t)
			edits := strings.NewReplacer(",", "", "Europe/London", storetest.MiddayZone())
			args := edits.Replace(findInGuide(t, recipe.page, recipe.pattern))
			e.start(strings.Fields(args + " false")...).wantExit(1)
			e.start(strings.Fields(args+" echo ran")...).wantExit(0, "ran")
			e.start(strings.Fields(args + " false")...).wantExit(0)
		})
	}
}
