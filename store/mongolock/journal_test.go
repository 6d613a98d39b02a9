//go:build integration

package mongolock_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/mongolock"
)

// pauseJournal keeps every member from flushing its journal. The members still apply writes and show them to readers,
// but a power cut would undo those writes.
func (d *deployment) pauseJournal(t *testing.T) (resume func()) {
	t.Helper()
	const failPoint = "pauseJournalFlusherBeforeFlush"
	for _, member := range d.direct {
		var before struct{ Count int64 }
		enable := bson.D{{Key: "configureFailPoint", Value: failPoint}, {Key: "mode", Value: "alwaysOn"}}
		must(t, member.Database("admin").RunCommand(t.Context(), enable).Decode(&before))
		// A flush that is under way could still cover the next write.
		must(t, run(member, "admin", "waitForFailPoint", failPoint, bson.M{"timesEntered": before.Count + 1}))
	}
	return func() {
		for _, member := range d.direct {
			must(t, run(member, "admin", "configureFailPoint", failPoint, bson.M{"mode": "off"}))
		}
		// A member that had not noticed the end of this pause would not count the next one.
		flushed := bson.M{"w": len(d.members), "j": true}
		d.run("insert", "barrier", bson.M{"documents": bson.A{bson.M{}}, "writeConcern": flushed})
	}
}

func (d *deployment) testWritesWaitForJournal(t *testing.T) {
	s := openStore(t, d.url()+"&w=1&journal=false")
	results := resultsOf(t, s)
	const prefix = "journal/"
	grant := func(r *driver.Request) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := s.Acquire(ctx, r)
			return err
		}
	}
	withLimit := func(name string, limit int) *driver.Request {
		r := request(prefix + name)
		r.Limit = limit
		return r
	}
	waiting := request(prefix + "waiting")
	waiting.Wait = true
	holds := map[string]*driver.Hold{}
	for _, name := range []string{"repeated", "renewed", "released", "delayed", "broken"} {
		holds[name] = storetest.AwaitGrant(t, s, request(prefix+name))
	}
	for _, key := range []string{"replaced", "deleted"} {
		must(t, storetest.Retry(t, func() error {
			_, err := results.CompareAndSwap(t.Context(), prefix+key, "", "old", time.Hour)
			return err
		}))
	}
	// With its indexes in place, a store that lacks its ID needs only one write.
	newStoreURL := "mongodb://root:root@" + d.hosts() + "/journal?authSource=admin"
	openStore(t, newStoreURL)
	_, err := d.admin.Database("journal").Collection("holdfast_meta").DeleteOne(t.Context(), bson.M{})
	must(t, err)

	writes := map[string]func(context.Context) error{
		"exclusive grant":   grant(withLimit("exclusive", driver.ExclusiveLimit)),
		"shared grant":      grant(withLimit("shared", driver.SharedLimit)),
		"semaphore's grant": grant(withLimit("semaphore", 3)),
		"waiter's grant":    grant(waiting),
		"repeated grant":    grant(&holds["repeated"].Request),
		"renewal":           func(ctx context.Context) error { return s.Renew(ctx, []*driver.Hold{holds["renewed"]})[0] },
		"release":           func(ctx context.Context) error { return s.Release(ctx, holds["released"], 0) },
		"delayed release":   func(ctx context.Context) error { return s.Release(ctx, holds["delayed"], time.Hour) },
		"forced release": func(ctx context.Context) error {
			h := holds["broken"]
			return s.Break(ctx, &driver.BreakRequest{Name: h.Name, Owner: h.Owner, Limit: h.Limit})
		},
		"new result": func(ctx context.Context) error {
			_, err := results.CompareAndSwap(ctx, prefix+"new", "", "new", time.Hour)
			return err
		},
		"replaced result": func(ctx context.Context) error {
			_, err := results.CompareAndSwap(ctx, prefix+"replaced", "old", "new", time.Hour)
			return err
		},
		"deleted result": func(ctx context.Context) error {
			_, err := results.CompareAndDelete(ctx, prefix+"deleted", "old")
			return err
		},
		"new store's ID": func(ctx context.Context) error {
			opened, err := mongolock.OpenStore(ctx, newStoreURL)
			if err == nil {
				err = opened.Close()
			}
			return err
		},
	}
	resume := d.pauseJournal(t)
	defer resume()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for name, write := range writes {
		wg.Go(func() { wantError(t, name, write(ctx), driver.ErrUnavailable) })
	}
	wg.Wait()
}

// testRunWaitsForJournal stalls the journal until the write that begins a run has timed out. A read finds the record
// at once, although the server has not flushed it.
func (d *deployment) testRunWaitsForJournal(t *testing.T) {
	s := openStore(t, d.url())
	// The locks are elsewhere, or the stall would hold up the grant instead.
	locks, err := holdfast.New(memlock.New(), nil)
	must(t, err)
	defer locks.Close()

	resume := sync.OnceFunc(d.pauseJournal(t))
	defer resume()
	swaps := 0
	stalled := true
	results := storetest.BeforeSwap(resultsOf(t, s), func(context.Context, string, string) error {
		swaps++
		if swaps == 2 {
			resume()
			stalled = false
		}
		return nil
	})
	runner := &once.Runner{Locks: locks, Results: results, AtMostOnce: true}
	must(t, storetest.Retry(t, func() error {
		_, err := once.Do(t.Context(), runner, "stalled", func(context.Context) (int, error) {
			if stalled {
				t.Error("the work began while its record was not in the journal")
			}
			return 1, nil
		})
		return err
	}))
}
