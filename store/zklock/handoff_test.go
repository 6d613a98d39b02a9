//go:build integration

package zklock

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/storetest"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/zktest"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

func testHandOff(t *testing.T, s *zktest.Server) {
	operator := openStore(t, s.URL()).(*Store)
	storetest.RunHandOff(t, storetest.WatchServer{
		Addr:      s.Addr(),
		NeedsRead: !strings.Contains(s.Admin("srvr"), zktest.Version),
		Open: func(t *testing.T, addr string, ttl time.Duration) (driver.Store, func(*driver.Hold) bool) {
			return openStoreWithTTL(t, "zk://"+addr, ttl), func(h *driver.Hold) bool { return isWatched(s, h.Owner) }
		},
		RemoveAll: func(t *testing.T, name string) {
			q, err := readQueue(t.Context(), operator.currentSession(), operator.dir(name))
			storetest.Check(t, err)
			var deletes []zk.Op
			for _, e := range q {
				deletes = append(deletes, zk.Delete(e.path))
			}
			_, err = operator.currentSession().Do(t.Context(), zk.Transaction(deletes...))
			storetest.Check(t, err)
		},
	})
}

func isWatched(s *zktest.Server, owner string) bool { return strings.Contains(s.Admin("wchp"), owner) }

// An operator's write to a holder's node looks like the first half of a release.
func testModifiedNodeIsNotReleased(t *testing.T, s *zktest.Server) {
	a, b := openStore(t, s.URL()).(*Store), openStore(t, s.URL())
	h := storetest.Acquire(t, a, storetest.WaitRequest(t, "job"))
	result := make(chan error, 1)
	go func() {
		_, err := b.Acquire(t.Context(), storetest.WaitRequest(t, "job"))
		result <- err
	}()
	storetest.Check(t, testserver.WaitFor("the watch", func() bool { return isWatched(s, h.Owner) }))
	_, err := a.currentSession().Do(t.Context(), zk.SetData(a.contenders.grantOf(h).path, nil))
	storetest.Check(t, err)
	select {
	case err := <-result:
		t.Fatalf("Acquire returned %v while the lock was held", err)
	case <-storetest.ShortContext(t).Done():
	}
	storetest.Check(t, a.Release(t.Context(), h, 0))
	storetest.Check(t, <-result)
}

// A waiter that leaves after an operator's write to its node causes the same two events as a release.
func testModifiedWaiterIsNotAHolder(t *testing.T, s *zktest.Server) {
	a, b := openStore(t, s.URL()).(*Store), openStore(t, s.URL())
	h, r := storetest.Acquire(t, a, storetest.WaitRequest(t, "job")), storetest.WaitRequest(t, "job")
	waiter, _, err := a.enqueue(t.Context(), a.dir(r.Name), a.contenders.register(a.dir(r.Name), r))
	storetest.Check(t, err)
	result := make(chan error, 1)
	go func() {
		_, err := b.Acquire(t.Context(), storetest.WaitRequest(t, "job"))
		result <- err
	}()
	storetest.Check(t, testserver.WaitFor("the watch", func() bool { return isWatched(s, r.Owner) }))
	_, err = waiter.session.Do(t.Context(), zk.SetData(waiter.path, nil), zk.Delete(waiter.path))
	storetest.Check(t, err)
	reacted := func() bool { return len(result) > 0 || isWatched(s, h.Owner) }
	storetest.Check(t, testserver.WaitFor("the next watch", reacted))
	if len(result) > 0 {
		t.Fatalf("Acquire returned %v while the lock was held", <-result)
	}
	storetest.Check(t, a.Release(t.Context(), h, 0))
	storetest.Check(t, <-result)
}

// Both nodes are removed after the waiter has read the queue but before its watches are registered.
func testRemovalBeforeWatchStarts(t *testing.T, s *zktest.Server) {
	session := openStore(t, s.URL()).(*Store).currentSession()
	if d, ok := session.Watch(t.Context(), "/removed-waiter", []string{"/removed-holder"}); ok {
		t.Errorf("Watch = %+v, true; want false", d)
	}
}
