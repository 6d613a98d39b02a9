package console

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Recheck makes the store notice what a test has put in settings.
func (s *testStore) Recheck(context.Context) error {
	if settings := s.settings.Load(); settings != nil {
		s.describe.Store(settings)
	}
	return nil
}

func TestUnsafeSettingAndItsCureAreNoticedWithinAMinute(t *testing.T) {
	run(t, func(f *fixture) {
		f.svc.StartTracking()
		f.queue("stuck", 1, time.Hour)
		advance(5 * time.Second)
		f.store.settings.Store(new(func(info *driver.Info) { info.Lower("It evicts with allkeys-lru.") }))
		advance(time.Minute)
		f.get("").want(200, "Redis unsafe", "settings are unsafe", "allkeys-lru", "1 client waiting")
		f.get("overview").want(200, "A fault can give a lock two holders").without("Mutual exclusion")
		f.release(f.acquire("web", "other"), 0)

		f.store.settings.Store(new(func(info *driver.Info) { info.Warnings = []string{"A crash can lose results."} }))
		advance(time.Minute)
		f.store.settings.Store(new(func(*driver.Info) {}))
		advance(time.Minute)
		f.get("").want(200, "Redis healthy", "1 lock needs attention").without("allkeys-lru")
		f.must(f.svc.Close()) // so that nothing writes to the log
		for _, line := range []string{"allkeys-lru", "the store is safe now", "A crash can lose results."} {
			if !strings.Contains(f.log.String(), line) {
				t.Errorf("the log lacks %q: %s", line, &f.log)
			}
		}
	})
}
