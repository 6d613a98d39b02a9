package sweeper

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAnActiveClientSweeps(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 30 * time.Second, 3 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			var sweeps atomic.Int32
			s := New(time.Minute, func(context.Context) { sweeps.Add(1) })
			defer s.Close()
			for range time.Hour / (ttl / 3) {
				time.Sleep(ttl / 3)
				s.Leased(ttl)
			}
			time.Sleep(ttl)
			active := sweeps.Load()
			if active < 59 || active > 60 {
				t.Errorf("TTL %v: %d sweeps in an hour of renewals, want one a minute", ttl, active)
			}
			time.Sleep(time.Hour)
			if idle := sweeps.Load() - active; idle != 0 {
				t.Errorf("TTL %v: %d sweeps after the last lease has expired", ttl, idle)
			}
		})
	}
}

func TestCloseCancelsPlannedSweep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(time.Minute, func(context.Context) { t.Error("swept") })
		time.Sleep(time.Minute)
		s.Leased(time.Minute)
		s.Close()
		time.Sleep(time.Hour)
	})
}
