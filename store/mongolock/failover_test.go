//go:build integration

package mongolock_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/store/mongolock"
)

// TestReplicaSet runs its cases one after another. Each leaves the first member as the primary.
func TestReplicaSet(t *testing.T) {
	t.Parallel()
	d := startReplicaSet(t)
	t.Run("ReportsConsensus", func(t *testing.T) {
		if info := openStore(t, d.url()).Info(); info.Class != driver.ClassConsensus || info.Warnings != nil {
			t.Errorf("Info = %+v, want consensus and no warnings", info)
		}
	})
	t.Run("SecondaryIsUnavailable", func(t *testing.T) {
		_, err := mongolock.OpenStore(t.Context(), d.urlOf(1))
		if !driver.IsOutage(err) {
			t.Errorf("OpenStore on a secondary = %v, want an outage", err)
		}
	})
	t.Run("CallersTransactionDoesNotApply", d.testCallersTransaction)
	t.Run("WaiterIsWokenByChangeStream", d.testChangeStream)
	t.Run("PrimaryWithoutMajorityConfirmsNothing", d.testPrimaryWithoutMajority)
	t.Run("WritesWaitForJournal", d.testWritesWaitForJournal)
	t.Run("ChangeStreamLeavesStaleMember", d.testStaleStream)
	t.Run("ElectionLosesNoLock", d.testElection)
}

func (d *deployment) testCallersTransaction(t *testing.T) {
	client := d.connect(d.url())
	s, err := mongolock.New(t.Context(), client.Database("shop"))
	must(t, err)
	session, err := client.StartSession()
	must(t, err)
	defer session.EndSession(t.Context())

	abort := errors.New("abort")
	r := request("transaction")
	_, err = session.WithTransaction(t.Context(), func(ctx context.Context) (any, error) {
		return nil, errors.Join(abort, storetest.Retry(t, func() error {
			_, err := s.Acquire(ctx, r)
			return err
		}))
	})
	wantError(t, "the transaction", err, abort)
	_, err = storetest.RetryAcquire(t, s, request("transaction"))
	wantError(t, "Acquire after the holder's transaction was aborted", err, driver.ErrHeld)

	must(t, s.Close())
	must(t, client.Ping(t.Context(), nil))
}

// testChangeStream would also pass by polling, were it not for the count of open change streams.
func (d *deployment) testChangeStream(t *testing.T) {
	holder := openStore(t, d.url())
	waiter := openStore(t, d.urlOf(0)+"&appName=waiter")
	h := storetest.AwaitGrant(t, holder, request("stream"))
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		r := request("stream")
		r.Wait = true
		if _, err := storetest.RetryAcquire(t, waiter, r); err != nil {
			t.Error(err)
		}
	})
	d.awaitStream(t, 0, "waiter")
	must(t, holder.Release(t.Context(), h, 0))
}

// awaitStream waits until the named application is reading a change stream from the given member.
func (d *deployment) awaitStream(t *testing.T, member int, app string) {
	t.Helper()
	storetest.WaitFor(t, "a change stream", func() bool {
		cmd := bson.D{{Key: "currentOp", Value: 1}, {Key: "appName", Value: app}, {Key: "op", Value: "getmore"}}
		var reply struct{ Inprog []bson.Raw }
		must(t, d.direct[member].Database("admin").RunCommand(t.Context(), cmd).Decode(&reply))
		return len(reply.Inprog) > 0
	})
}

// testStaleStream has a former primary that responds to clients but does not replicate, as if it were cut off from the
// other members.
func (d *deployment) testStaleStream(t *testing.T) {
	storetest.AwaitGrant(t, openStore(t, d.url()), request("stale-stream"))
	waiter := openStore(t, strings.Replace(d.url(), "appName=test", "appName=follower", 1))
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		r := request("stale-stream")
		r.Wait = true
		for retry.SleepJitter(ctx, 100*time.Millisecond) {
			_, _ = waiter.Acquire(ctx, r) // the election may interrupt it
		}
	})
	d.awaitStream(t, 0, "follower")

	d.elect(1)
	defer d.elect(0)
	must(t, run(d.direct[0], "admin", "fsync", 1, bson.M{"lock": true}))
	defer func() { must(t, run(d.direct[0], "admin", "fsyncUnlock", 1, nil)) }()
	d.awaitStream(t, 1, "follower")
}

// testPrimaryWithoutMajority stands for a primary that does not know yet that it has been replaced. Each call starts
// from a state that a majority has confirmed, in which the server acknowledges an update that changes nothing.
func (d *deployment) testPrimaryWithoutMajority(t *testing.T) {
	s := openStore(t, d.url()+"&w=1&journal=false&readPreference=secondary")
	results := resultsOf(t, s)
	h := storetest.AwaitGrant(t, s, request("stale"))
	short := *h
	short.TTL = time.Minute
	must(t, storetest.RetryRenew(t, s, &short))
	unknown := &driver.Hold{Request: *request("unknown"), Token: 1}

	for name, call := range map[string]func(context.Context) error{
		"renewal within the current expiry": func(ctx context.Context) error {
			return s.Renew(ctx, []*driver.Hold{&short})[0]
		},
		"renewal of an unknown hold": func(ctx context.Context) error {
			return s.Renew(ctx, []*driver.Hold{unknown})[0]
		},
		"release of an unknown hold": func(ctx context.Context) error {
			return s.Release(ctx, &driver.Hold{Request: *request("missing"), Token: 1}, 0)
		},
		"repeated Acquire": func(ctx context.Context) error {
			_, err := s.Acquire(ctx, &short.Request)
			return err
		},
		"Load": func(ctx context.Context) error {
			_, err := results.Load(ctx, "missing")
			return err
		},
		"CompareAndSwap that does not match": func(ctx context.Context) error {
			_, err := results.CompareAndSwap(ctx, "missing", "old", "new", time.Hour)
			return err
		},
	} {
		d.awaitReplication()
		resume := pause(d.members[1:]...)
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		wantError(t, name, call(ctx), driver.ErrUnavailable)
		cancel()
		resume()
	}

	// The primary responds, so this is no reason for a fallback. On a busy machine, the response can be too late.
	defer pause(d.members[1:]...)()
	storetest.WaitFor(t, "a refusal", func() bool {
		_, err := s.Acquire(t.Context(), request("unconfirmed/"+driver.NewOwner()))
		wantError(t, "Acquire", err, driver.ErrUnavailable)
		return errors.Is(err, driver.ErrRefused)
	})
}

// testElection kills a primary that has writes of its own, while clients hold one lock and contend for another.
func (d *deployment) testElection(t *testing.T) {
	opts := &holdfast.Options{TTL: 2 * testserver.WaitTimeout}
	newClient := func() *holdfast.Client {
		return storetest.NewClient(t, openStore(t, d.url()), opts)
	}
	kept, err := newClient().Acquire(t.Context(), "kept")
	must(t, err)

	var inside, grants, lastToken atomic.Int64
	work := func(lease *holdfast.Lease) {
		if inside.Add(1) > 1 {
			t.Error("two holders")
		}
		if previous := lastToken.Swap(int64(lease.Token())); previous >= int64(lease.Token()) {
			t.Errorf("token %d after %d", lease.Token(), previous)
		}
		testserver.Sleep(20 * time.Millisecond)
		if err := storetest.Retry(t, func() error { return lease.Renew(t.Context()) }); err != nil {
			t.Errorf("a holder lost its lock: %v", err)
		}
		inside.Add(-1)
		grants.Add(1)
	}
	contending, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	for i := range 4 {
		locks := newClient()
		wg.Go(func() {
			for contending.Err() == nil {
				lease, err := locks.Acquire(contending, "contended", holdfast.Label(strconv.Itoa(i)))
				if err == nil {
					work(lease)
					_ = lease.Release() // the client repeats a release that fails
				}
			}
		})
	}
	awaitGrants := func() {
		want := grants.Load() + 8
		storetest.WaitFor(t, "more grants", func() bool { return grants.Load() >= want })
	}
	awaitGrants()

	// Paused secondaries would find the primary's last writes in their sockets, so they are killed instead.
	s := openStore(t, d.url())
	d.members[1].Kill()
	d.members[2].Kill()
	storetest.WaitFor(t, "an unconfirmed grant", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		_, err := s.Acquire(ctx, request("rolled-back"))
		wantError(t, "Acquire without a majority", err, driver.ErrUnavailable)
		return d.collection("holdfast_locks").FindOne(t.Context(), bson.M{"_id": "rolled-back"}).Err() == nil
	})
	d.members[0].Kill()
	d.start(d.members[1:]...)
	d.elect(1, 2)
	awaitGrants()
	storetest.AwaitGrant(t, s, request("rolled-back"))

	// The old primary rolls back, and takes over again without a failure.
	d.start(d.members[0])
	d.elect(0)
	awaitGrants()
	must(t, storetest.Retry(t, func() error { return kept.Renew(t.Context()) }))
	_, err = storetest.RetryAcquire(t, s, request("kept"))
	wantError(t, "Acquire of the lock that was kept", err, driver.ErrHeld)
}
