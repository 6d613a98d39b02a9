//go:build integration

package zklock

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/zktest"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

func testHandOff(t *testing.T, s *zktest.Server) {
	operator := openStore(t, s.URL()).(*store)
	storetest.RunHandOff(t, storetest.WatchServer{
		Addr:      s.Addr(),
		NeedsRead: !strings.Contains(s.Admin("srvr"), zktest.Version),
		Open: func(t *testing.T, addr string, ttl time.Duration) (driver.Store, func(*driver.Hold) bool) {
			watching := func(h *driver.Hold) bool { return isWatched(s, pathOf(t, operator, &h.Request)) }
			return openStoreWithTTL(t, "zk://"+addr, ttl), watching
		},
		RemoveAll: func(t *testing.T, name string) {
			children, err := operator.readChildren(t.Context(), operator.currentSession(), operator.dir(name))
			storetest.Must(t, err)
			q, err := parseQueue(operator.dir(name), children)
			storetest.Must(t, err)
			_, err = operator.currentSession().Do(t.Context(), zk.Transaction(mapOps(q.paths(), zk.Delete)...))
			storetest.Must(t, err)
		},
	})
}

// pathOf returns the path of r's node.
func pathOf(t *testing.T, store *store, r *driver.Request) string {
	states, err := store.readLocks(t.Context(), store.currentSession(), r.Name)
	storetest.Must(t, err)
	for _, record := range states[0].records {
		if record.Owner == r.Owner {
			return record.path
		}
	}
	t.Fatalf("%s has no node", r.Owner)
	return ""
}

func isWatched(s *zktest.Server, path string) bool { return strings.Contains(s.Admin("wchp"), path) }

// An operator's write to a holder's node looks like the first half of a release.
func testModifiedNodeIsNotReleased(t *testing.T, s *zktest.Server) {
	a, b := openStore(t, s.URL()).(*store), openStore(t, s.URL())
	h := storetest.Acquire(t, a, storetest.WaitRequest(t, "job"))
	holder := pathOf(t, a, &h.Request)
	result := make(chan error, 1)
	go func() {
		_, err := b.Acquire(t.Context(), storetest.WaitRequest(t, "job"))
		result <- err
	}()
	storetest.WaitFor(t, "the watch", func() bool { return isWatched(s, holder) })
	_, err := a.currentSession().Do(t.Context(), zk.SetData(holder, nil))
	storetest.Must(t, err)
	select {
	case err := <-result:
		t.Fatalf("Acquire returned %v while the lock was held", err)
	case <-storetest.ShortContext(t).Done():
	}
	storetest.Must(t, a.Release(t.Context(), h, 0))
	storetest.Must(t, <-result)
}

// A waiter that leaves after an operator's write to its node causes the same two events as a release.
func testModifiedWaiterIsNotAHolder(t *testing.T, s *zktest.Server) {
	a, b := openStore(t, s.URL()).(*store), openStore(t, s.URL())
	h, r := storetest.Acquire(t, a, storetest.WaitRequest(t, "job")), storetest.WaitRequest(t, "job")
	first := &acquisition{store: a, request: r, session: a.currentSession()}
	_, err := first.join(t.Context())
	storetest.Must(t, err)
	holder := pathOf(t, a, &h.Request)
	waiter := pathOf(t, a, r)
	result := make(chan error, 1)
	go func() {
		_, err := b.Acquire(t.Context(), storetest.WaitRequest(t, "job"))
		result <- err
	}()
	storetest.WaitFor(t, "the watch", func() bool { return isWatched(s, waiter) })
	_, err = first.session.Do(t.Context(), zk.SetData(waiter, nil), zk.Delete(waiter))
	storetest.Must(t, err)
	reacted := func() bool { return len(result) > 0 || isWatched(s, holder) }
	storetest.WaitFor(t, "the next watch", reacted)
	if len(result) > 0 {
		t.Fatalf("Acquire returned %v while the lock was held", <-result)
	}
	storetest.Must(t, a.Release(t.Context(), h, 0))
	storetest.Must(t, <-result)
}

// Both nodes are removed after the waiter has read the queue but before its watches are registered.
func testRemovalBeforeWatchStarts(t *testing.T, s *zktest.Server) {
	store := openStore(t, s.URL()).(*store)
	h := storetest.Acquire(t, store, storetest.WaitRequest(t, "job"))
	r := storetest.WaitRequest(t, "job")
	a := &acquisition{store: store, request: r, session: store.currentSession()}
	w, err := a.join(t.Context())
	storetest.Must(t, err)
	storetest.Must(t, store.Break(t.Context(), &driver.BreakRequest{Name: r.Name, Owner: r.Owner}))
	storetest.Must(t, store.Release(t.Context(), h, 0))
	_, err = a.wait(t.Context(), w)
	storetest.WantError(t, "wait", err, errDequeued)
}

// The server withholds the event for a deletion if the waiter may not read the node.
func testWithheldEvent(t *testing.T, s *zktest.Server) {
	waiter := openStore(t, s.URL()).(*store)
	r := storetest.WaitRequest(t, "job")
	h := storetest.Acquire(t, waiter, storetest.WaitRequest(t, "job"))
	owner := openStore(t, "zk://ann:secret@"+s.Addr()).(*store)
	hidden := storetest.WaitRequest(t, "job")
	_, err := (&acquisition{store: owner, request: hidden, session: owner.currentSession()}).join(t.Context())
	storetest.Must(t, err)
	path := pathOf(t, owner, hidden)
	result := make(chan error, 1)
	go func() {
		_, err := waiter.Acquire(t.Context(), r)
		result <- err
	}()
	storetest.WaitFor(t, "the watch", func() bool { return isWatched(s, path) })
	storetest.Must(t, waiter.Release(t.Context(), h, 0))
	storetest.Must(t, owner.Release(t.Context(), &driver.Hold{Request: *hidden}, 0))
	storetest.WaitFor(t, "the grant", func() bool { return len(result) > 0 })
	storetest.Must(t, <-result)
}
