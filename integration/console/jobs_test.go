//go:build integration

package console_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	cdp "github.com/chromedp/chromedp"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/jobs"
)

// recordJobs writes a week of history for some daily jobs, whose last runs have succeeded, failed or been interrupted.
func recordJobs(t *testing.T, locks *holdfast.Client) {
	t.Helper()
	const day = 24 * time.Hour
	registry := jobs.New(locks, nil)
	for name, last := range map[string]struct {
		age     time.Duration
		outcome jobs.Outcome
	}{
		"billing/invoices": {3 * time.Hour, jobs.Failed},
		"reports/sales":    {3 * day, jobs.Succeeded},
		"search/reindex":   {5 * time.Hour, jobs.InProgress},
		"backup/postgres":  {7 * time.Hour, jobs.Succeeded},
		hostileName:        {time.Hour, jobs.Ended},
	} {
		for i := 6; i >= 0; i-- {
			run := jobs.Run{
				ID: fmt.Sprint(i), Label: fmt.Sprintf("jobs-%d/nightly.sh[%d]", 1+i%3, 4100+37*i), Outcome: jobs.Succeeded,
				Started: time.Now().Add(-last.age - time.Duration(i)*day), Expect: 86_400_000, HoldAtLeast: 600_000,
			}
			if i == 0 {
				run.Outcome = last.outcome
			}
			if run.Outcome != jobs.InProgress {
				run.Ended = run.Started.Add(time.Duration(20*len(name)+7*i) * time.Second)
			}
			if run.Outcome == jobs.Failed {
				run.Detail = "upload " + strings.Repeat("invoices-", 8) + "2026.csv: connection refused"
			}
			storetest.Must(t, registry.Save(t.Context(), name, run))
		}
	}
}

// Both job pages follow a run live.
func TestJobPages(t *testing.T) {
	d := startDaemon(t)
	locks := d.worker(t, "jobs-1/export[1207]")
	b := open(t, d.url, 1280, 800)
	b.signIn(d.viewerToken)
	b.visit("/jobs")
	b.awaitText("No job has been recorded.")
	recording := jobs.New(locks, nil).Start(acquire(t, locks, "export"), "export", time.Second)
	b.await(`document.querySelector("#list td.state")?.innerText == "hung"`)
	b.do(cdp.Click("#list td.name a"))
	b.awaitText("Hung: jobs-1/export has been running it for")
	recording.Finish(nil)
	b.awaitText("succeeded")
}
