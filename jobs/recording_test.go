package jobs_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/jobs"
)

func TestEndOfRunReadsRecordOnlyIfItHasChanged(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile           func(h *host) error
		wantLoads, wantRuns int
	}{
		"unchanged": {func(*host) error { return nil }, 0, 1},
		"retired":   {func(h *host) error { return h.Retire(h.t.Context(), "report") }, 1, 1},
		"another run": {func(h *host) error {
			earlier := time.Now().Add(-time.Hour)
			return h.Save(h.t.Context(), "report", jobs.Run{ID: "late", Started: earlier, Ended: earlier, Outcome: jobs.Failed})
		}, 1, 2},
	} {
		simulate(t, func(h *host) {
			_, err := h.Do(h.t.Context(), "report", func(context.Context) error {
				synctest.Wait() // for the record of the start
				defer h.store.results.loads.Store(0)
				return c.meanwhile(h)
			}, jobs.Schedule{HoldAtLeast: time.Minute})
			storetest.Must(h.t, err)
			loads := int(h.store.results.loads.Load())
			job, err := h.Get(h.t.Context(), "report")
			storetest.Must(h.t, err)
			if loads != c.wantLoads || len(job.Runs) != c.wantRuns || job.Runs[0].Outcome != jobs.Succeeded {
				h.t.Errorf("%s: the end took %d reads, and left the runs %+v", name, loads, job.Runs)
			}
		})
	}
}
