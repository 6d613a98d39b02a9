package jobs_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/jobs"
)

func TestFailedRunSurvivesReuseOfItsStrings(t *testing.T) {
	simulate(t, func(h *host) {
		h = h.another(h.store, "") // a prefix would cause the name to be copied
		name, overwriteName := storetest.ReusedString("report")
		message, overwriteMessage := storetest.ReusedString("disk full")
		work := func(context.Context) error { return errors.New(message) }

		h.store.results.down.Store(true) // so that the run is recorded after Do has returned
		if result, err := h.Do(h.t.Context(), name, work, hourly); !result.Ran {
			h.t.Fatalf("Do = %+v, %v; want a run", result, err)
		}
		overwriteName()
		overwriteMessage()
		h.store.results.down.Store(false)
		time.Sleep(time.Minute)

		if job := h.want(jobs.Failing, jobs.Failed); job.Runs[0].Detail != "disk full" {
			h.t.Errorf("the run failed with %q, want disk full", job.Runs[0].Detail)
		}
		_, err := h.Do(h.t.Context(), "report", work, hourly)
		if !errors.Is(err, jobs.ErrRetryBlocked) || !strings.Contains(err.Error(), "disk full") {
			h.t.Errorf("the retry returned %v, want ErrRetryBlocked with the first failure", err)
		}
	})
}

func TestListSurvivesReuseOfItsPrefix(t *testing.T) {
	simulate(t, func(h *host) {
		h.run(time.Hour, time.Second, nil)
		prefix, overwrite := storetest.ReusedString("rep")
		list := h.List(h.t.Context(), prefix)
		overwrite()
		for _, err := range list {
			h.must(err)
			return
		}
		h.t.Error("the job was not listed")
	})
}
