//go:build integration

package clients_test

import (
	"encoding/json"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// The pause outlasts the attempts of several calls, but only the call with a minimum hold time is a scheduled job.
func scheduledJobWaitsForPause(s *scenario) {
	const refusals = 15
	var requests atomic.Int32
	d := s.connect(s.proxy(onEvery("/v1/acquire", func(w http.ResponseWriter, r *http.Request, daemon http.Handler) {
		if requests.Add(1) > refusals {
			daemon.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", wire.ProblemType)
		w.WriteHeader(http.StatusServiceUnavailable)
		json.NewEncoder(w).Encode(wire.ProblemOf(&holdfast.PausedError{Reason: "test", Remaining: time.Minute}))
	})))
	d.call("unavailable", "acquire", s.lock, noWait)
	d.call(success, "acquire", s.lock, noWait, fields{"hold_at_least_ms": 100})
	d.call(success, "release")
}
