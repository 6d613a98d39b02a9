package drivertest

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// distantRoundTrip is well above the margin that [driver.Hold.Deadline] leaves at the suite's usual TTL.
const distantRoundTrip = 200 * time.Millisecond

// distantClient opens a client whose requests take distantRoundTrip.
func (t *test) distantClient() *client {
	t.Helper()
	l := t.link()
	c := t.clientAt(l.url, t.TTL)
	t.mustRelease(c, t.mustAcquire(c, "warm-up", driver.ExclusiveLimit))
	l.setRoundTrip(distantRoundTrip)
	return c
}

// wantValidFromRequest checks a hold that a distantClient has just obtained. Whichever request confirmed the hold was
// sent at least a round trip ago, and the store must keep the hold until the deadline that follows from ValidFrom.
func (t *test) wantValidFromRequest(distant *client, name string, h *driver.Hold) {
	t.Helper()
	// The allowance is for stores that work out ValidFrom from a duration that the server reports.
	if age := driver.Now().Sub(h.ValidFrom); age < distantRoundTrip*9/10 {
		t.Errorf("ValidFrom is %v old after a round trip of %v; read the clock before sending the request",
			age, distantRoundTrip)
	}
	if t.has&needOwnerLookup == 0 {
		t.mustRelease(distant, h)
		return
	}
	t.Go(func() { t.close(distant) })
	near := t.client()
	next := t.mustAcquire(near, name, driver.ExclusiveLimit)
	if early := h.Deadline(h.ValidFrom).Sub(driver.Now()); early > 0 {
		t.Errorf("lock granted again %v before the distant holder's deadline", early)
	}
	t.mustRelease(near, next)
}

func validFromPrecedesRequest(t *test) {
	distant := t.distantClient()
	h := t.acquireUntracked(distant, distant.request(t.prefix+"job", driver.ExclusiveLimit, false))
	t.wantValidFromRequest(distant, "job", h)
}

// validFromPrecedesHandOff has the lock granted during a wait, which many stores announce with a notification.
func validFromPrecedesHandOff(t *test) {
	near := t.client()
	distant := t.distantClient()
	first := t.mustAcquire(near, "job", driver.ExclusiveLimit)
	t.Go(func() {
		t.awaitWaiters(near, "job", 1)
		t.sleep(2 * distantRoundTrip) // let the waiter finish joining
		t.mustRelease(near, first)
	})
	h := t.acquireUntracked(distant, distant.request(first.Name, driver.ExclusiveLimit, true))
	t.wantValidFromRequest(distant, "job", h)
}

// wantLockSurvives takes a lock through a link of its own, applies a fault to the link, and waits for a renewal.
func (t *test) wantLockSurvives(ttl time.Duration, during string, fault func(*link)) {
	t.Helper()
	l := t.link()
	locks := t.publicClientAt(l.url, holdfast.Options{TTL: ttl})
	t.warmUp(locks)
	lease := t.lease(locks, "job")
	fault(l)
	for range pick(t, 1, 4) {
		t.awaitRenewal(during, lease)
	}
	l.setRoundTrip(0)
	t.releaseLeases(lease)
}

// lockSurvivesSlowReconnect breaks the connection at the worst moment, when the client next needs it. The handshake
// then takes longer than [driver.RequestTimeout].
func lockSurvivesSlowReconnect(t *test) {
	t.wantLockSurvives(driver.DefaultTTL, "to a reconnect over a round trip of 2s", func(l *link) {
		l.setRoundTrip(2 * time.Second)
		l.each((*testserver.Relay).ResetOnUse)
	})
}

// lateConfirmationCounts makes every response arrive after [driver.RequestTimeout].
func lateConfirmationCounts(t *test) {
	t.wantLockSurvives(driver.DefaultTTL, "over a round trip of 3.3s", func(l *link) {
		l.setRoundTrip(3300 * time.Millisecond)
	})
}

// lockSurvivesDeadConnection uses a TTL that leaves no time to wait for a request timeout or a keep-alive.
func lockSurvivesDeadConnection(t *test) {
	ttl := pick(t, 4*time.Second, 3*time.Second)
	t.wantLockSurvives(ttl, "with a connection that was silently dropped", func(l *link) {
		l.each((*testserver.Relay).Blackhole)
	})
}

// singleAttemptSurvivesStaleConnection models a process that is suspended between jobs.
func singleAttemptSurvivesStaleConnection(t *test) {
	l := t.link()
	locks := t.publicClientAt(l.url, holdfast.Options{TTL: t.requestTTL})
	for i := range 3 {
		t.warmUp(locks)
		l.each((*testserver.Relay).ResetOnUse)
		lease, err := locks.TryAcquire(t.ctx, t.prefix+strconv.Itoa(i))
		t.check("TryAcquire on a stale connection", err)
		t.releaseLeases(lease)
	}
}

// churnedBatch is the number of holds in releasesDoNotDelayRenewal, which lasts for half as many round trips.
const churnedBatch = 60

// releasesDoNotDelayRenewal releases two members of a batch during each round trip of its renewal. A driver that starts
// over whenever a hold is missing confirms nothing until the releases end.
func releasesDoNotDelayRenewal(t *test) {
	near := t.client()
	holds := make([]*driver.Hold, churnedBatch)
	for i := range holds {
		holds[i] = t.acquireDetached(near, strconv.Itoa(i), driver.ExclusiveLimit, t.requestTTL)
	}
	l := t.link()
	distant := t.clientAt(l.url, t.requestTTL)
	distant.Renew(t.ctx, holds) // opens the connections
	l.setRoundTrip(distantRoundTrip)
	defer l.setRoundTrip(0)

	last := len(holds) - 1
	t.mustRelease(near, holds[0])
	results := make(chan []error, 1)
	t.Go(func() { results <- distant.Renew(t.ctx, holds) })
	for _, h := range holds[1:last] {
		if len(results) == 0 {
			t.sleep(distantRoundTrip / 2)
		}
		t.mustRelease(near, h)
	}
	if len(results) == 0 {
		t.Errorf("Renew had not returned after %d round trips, during which others in its batch were released", last/2)
	}
	errs := <-results
	t.wantLost("Renew of a released hold", errs[0])
	t.check("Renew of the remaining hold", errs[last])
	t.mustRelease(near, holds[last])
}

// impatientCallersDoNotDisturbOthers makes calls whose deadline is shorter than a round trip, beside ordinary ones.
//
// A call that has to connect must fit its whole handshake into one request timeout. Busy neighbors add their delay to
// each of those round trips, so this case runs alone.
func impatientCallersDoNotDisturbOthers(t *test) {
	const (
		workers        = 8
		impatientCalls = 10

		// A canceled request may cost its own connection, one to cancel it in the server, and one for the cleanup.
		connectionsPerCall = 3
	)
	var outages, failed failures
	l := t.link()
	locks := t.publicClientAt(l.url, holdfast.Options{TTL: roomyTTL, OnEvent: func(e holdfast.Event) {
		if e.Type == holdfast.EventUnavailable {
			outages.add(e.Err)
		}
	}})
	names := make([]string, workers)
	for i := range names {
		names[i] = t.prefix + "worker/" + strconv.Itoa(i)
		failed.add(locks.Do(t.ctx, names[i], noWork)) // the first use of a name can take more round trips
	}
	l.setRoundTrip(distantRoundTrip)

	working, stop := context.WithCancel(t.ctx)
	defer stop()
	var connected sync.WaitGroup
	for _, name := range names {
		connected.Add(1)
		t.Go(func() {
			failed.add(locks.Do(t.ctx, name, noWork))
			connected.Done()
			for working.Err() == nil {
				failed.add(locks.Do(t.ctx, name, noWork))
			}
		})
	}
	connected.Wait()

	before := l.total((*testserver.Relay).Connections)
	for i := range impatientCalls {
		ctx, cancel := context.WithTimeout(t.ctx, distantRoundTrip/8)
		_ = locks.Do(ctx, t.prefix+"impatient/"+strconv.Itoa(i), noWork)
		cancel()
		t.sleep(distantRoundTrip)
	}
	stop()
	t.Wait()
	if opened := l.total((*testserver.Relay).Connections) - before; opened > impatientCalls*connectionsPerCall {
		t.Errorf("%d impatient calls caused %d new connections", impatientCalls, opened)
	}
	t.wantNone(&outages, "outages were reported for a healthy store")
	t.wantNone(&failed, "ordinary calls failed")
	l.setRoundTrip(0)
}

// singleAttemptSucceedsAmongJoiners has about ten contenders join an available lock during each of the attempt's
// round trips. A driver that joins only if the queue is unchanged never gets in.
func singleAttemptSucceedsAmongJoiners(t *test) {
	modes := map[string]holdfast.AcquireOption{"shared": holdfast.Shared()}
	if t.has&needSemaphores != 0 {
		modes["semaphore"] = holdfast.Limit(100)
	}
	near := t.publicClient()
	l := t.link()
	distant := t.publicClientAt(l.url, holdfast.Options{TTL: t.requestTTL})
	t.warmUp(distant)
	l.setRoundTrip(300 * time.Millisecond)

	for name, mode := range modes {
		joining, stop := context.WithCancel(t.ctx)
		t.Go(func() {
			for joining.Err() == nil {
				t.check("Release", t.lease(near, name, mode).Release())
				t.sleep(30 * time.Millisecond)
			}
		})
		lease, err := distant.TryAcquire(t.ctx, t.prefix+name, mode)
		stop()
		t.Wait()
		t.check("TryAcquire of an available "+name+" lock", err)
		t.check("Release", lease.Release())
	}
}
