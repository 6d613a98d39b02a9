package server

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
)

// A meteredStore counts its acquires, and the times that its results are opened.
type meteredStore struct {
	resultsStore
	acquires, opens atomic.Int64
}

func (s *meteredStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	s.acquires.Add(1)
	return s.resultsStore.Acquire(ctx, r)
}

func (s *meteredStore) Results(ctx context.Context) (once.ResultStore, error) {
	s.opens.Add(1)
	return s.resultsStore.Results(ctx)
}

func newPrivateDaemon(t *testing.T, store driver.Store) *daemon {
	t.Helper()
	s, err := NewPrivate(store)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return &daemon{s, t, http.Header{"Host": {"localhost"}}}
}

func TestPrivateDaemonDoesOnlyWhatItIsAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &meteredStore{resultsStore: newStore()}
		d := newPrivateDaemon(t, store)
		start := time.Now()
		lease := d.post(200, "/v1/acquire", `{"name":"a","request_id":"r"}`)
		equal(t, "time to acquire", time.Since(start), 0)
		time.Sleep(10 * time.Second)
		d.post(204, "/v1/release", `{"id":%q}`, lease.ID)
		time.Sleep(time.Hour)
		equal(t, "acquires", store.acquires.Load(), 1)
		equal(t, "uses of the result store", store.opens.Load(), 0)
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

// A distantStore takes longer than one request to open its results, as a SQL store does at their first use.
type distantStore struct{ resultsStore }

func (s distantStore) Results(ctx context.Context) (once.ResultStore, error) {
	if !retry.Sleep(ctx, driver.RequestTimeout+time.Second) {
		return nil, netcall.Classify(ctx.Err())
	}
	return s.resultsStore.Results(ctx)
}

func TestFirstJobOnDistantStoreIsRecordedBeforeClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newStore()
		d := newPrivateDaemon(t, distantStore{store})
		lease := d.post(200, "/v1/acquire", `{"name":"a","job":{}}`)
		d.post(204, "/v1/release", `{"id":%q,"job":{"outcome":"succeeded"}}`, lease.ID)
		must(t, d.Close())
		equal(t, "outcome", newDaemon(t, store, nil).onlyRun("a").Outcome, jobs.Succeeded)
	})
}
