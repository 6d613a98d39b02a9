package server

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// graceStore has a grace period of 9 seconds.
type graceStore struct {
	resultsStore
	lossless bool
}

func (s graceStore) Info() driver.Info {
	info := s.Store.Info()
	info.Grace = 9 * time.Second
	info.Lossless = s.lossless
	return info
}

func TestGracePeriodShortensDefaultTTLOfLazyStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		openErr := driver.ErrUnavailable
		store, err := driver.OpenLazy(t.Context(), func(context.Context) (driver.Store, error) {
			return graceStore{resultsStore: newStore()}, openErr
		})
		must(t, err)
		openErr = nil
		d := newDaemon(t, store, nil)
		for _, name := range []string{"first", "second"} {
			lease := d.post(http.StatusOK, "/v1/acquire", `{"name":%q,"wait_ms":60000}`, name)
			if ttl := lease.TTL.Duration(); ttl > 9*time.Second {
				t.Errorf("the %s lease lasts %v, which exceeds the grace period", name, ttl)
			}
		}
	})
}
