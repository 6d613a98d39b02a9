package server

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
)

func newPrivateDaemon(t *testing.T, store driver.Store) *daemon {
	t.Helper()
	s, err := NewPrivate(store)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return &daemon{s, t, http.Header{"Host": {"localhost"}}}
}

func TestPrivateDaemonDoesOnlyWhatItIsAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &storetest.Fake{Store: newStore()}
		openResults := func(context.Context) (driver.ResultStore, error) {
			t.Error("the daemon has opened the result store")
			return once.NewMemoryStore(), nil
		}
		d := newPrivateDaemon(t, storetest.WithResultsFunc(store, openResults))
		start := time.Now()
		lease := d.post(200, "/v1/acquire", `{"name":"a","request_id":"r"}`)
		equal(t, "time to acquire", time.Since(start), 0)
		time.Sleep(10 * time.Second)
		d.post(204, "/v1/release", `{"id":%q}`, lease.ID)
		time.Sleep(time.Hour)
		equal(t, "acquires", store.Acquires.Load(), 1)
	})
}

func TestPrivateDaemonUndoesLateAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newPrivateDaemon(t, newStore())
		d.post(410, "/v1/release", cancellation)
		d.post(200, "/v1/acquire", lateAcquire)
		d.wantFreeSoon("a")
	})
}

func TestFirstJobOnDistantStoreIsRecordedBeforeClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		// Opening the results takes longer than one request, as at their first use in a SQL store.
		distant := storetest.WithResultsFunc(store, func(ctx context.Context) (driver.ResultStore, error) {
			if !retry.Sleep(ctx, driver.RequestTimeout+time.Second) {
				return nil, netcall.Classify(ctx.Err())
			}
			return store.results, nil
		})
		d := newPrivateDaemon(t, distant)
		lease := d.post(200, "/v1/acquire", `{"name":"a","job":{}}`)
		d.post(204, "/v1/release", `{"id":%q,"job":{"outcome":"succeeded"}}`, lease.ID)
		must(t, d.Close())
		equal(t, "outcome", newDaemon(t, store, nil).onlyRun("a").Outcome, jobs.Succeeded)
	})
}
