package jobs_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
)

// forgetfulResults keeps records, but refuses new runs as a Redis server without appendfsync does.
type forgetfulResults struct{ once.ResultStore }

func (forgetfulResults) CheckRun(context.Context) error {
	return driver.LostResults.Refusal("A crash loses results.")
}

func TestRefusedStartIsAFailure(t *testing.T) {
	for name, schedule := range map[string]jobs.Schedule{
		"unsafe store":        {OncePer: jobs.Day, Zone: time.UTC},
		"invalid minimum":     {HoldAtLeast: 2 * day},
		"invalid expectation": {HoldAtLeast: time.Minute, Expect: -day},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(h *host) {
				h.Registry = jobs.New(h.locks, &jobs.Options{Results: forgetfulResults{h.store.results}})
				_, err := h.Do(h.t.Context(), "report", succeed, schedule)
				if err == nil || !strings.HasPrefix(err.Error(), `job "report"`) || strings.Contains(err.Error(), "once ") {
					h.t.Errorf("Do returned %v, want a refusal that speaks of the job", err)
				}
				if run := h.want(jobs.Failing, jobs.Failed).Runs[0]; !strings.HasPrefix(run.Detail, "rejected: ") {
					h.t.Errorf("recorded %+v, want the refusal", run)
				}

				h.run(day, time.Second, nil)
				h.want(jobs.OK, jobs.Succeeded)
			})
		})
	}
}

// Another host has probably run the job.
func TestLateStartIsNoFailure(t *testing.T) {
	simulate(t, func(h *host) {
		h.run(day, time.Second, nil)
		late := jobs.Schedule{HoldAtLeast: time.Minute, At: time.Now().Add(-time.Hour)}
		if _, err := h.Do(h.t.Context(), "report", succeed, late); !errors.Is(err, holdfast.ErrRefused) {
			t.Errorf("Do returned %v, want ErrTooLate", err)
		}
		h.want(jobs.OK, jobs.Succeeded)
	})
}
