//go:build linux

package worker

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
)

type workload struct {
	name    string
	attempt func(*actor, context.Context)
}

// pacedWorkloads returns the workloads that the store supports. Every worker runs them on the same lock names.
func (w *worker) pacedWorkloads() []workload {
	workloads := []workload{
		{history.ContendedName, (*actor).exclusive},
		{history.ContendedName, (*actor).exclusive}, // a second goroutine exercises local hand-off
		{"try-once", (*actor).tryOnce},
		{"set/last", (*actor).set},
		{holdfast.LeaderPrefix + "election", (*actor).election},
	}
	if !w.NeverCancel {
		workloads = append(workloads, workload{"canceled", (*actor).canceledWait})
	}
	info := w.client.Info()
	if info.Shared {
		workloads = append(workloads, workload{"read-write", (*actor).readWrite})
	}
	if info.Semaphores {
		workloads = append(workloads, workload{"semaphore", (*actor).semaphore})
	}
	if info.Detach {
		workloads = append(workloads, workload{"handle", (*actor).passHandle})
	}
	return workloads
}

// An actor is a goroutine that repeats one workload.
type actor struct {
	*worker

	name     string
	interval time.Duration // the mean time between attempts
	rand     *rand.Rand
}

// loop makes attempts at random intervals. After a delay it catches up on at most one second's worth of attempts.
func (a *actor) loop(ctx context.Context, attempt func(*actor, context.Context)) {
	for next := history.Now(); sleep(ctx, next.Sub(history.Now())); {
		attempt(a, ctx)
		next = max(next.Add(a.upTo(2*a.interval)), history.Now().Add(-time.Second))
	}
}

func (a *actor) upTo(d time.Duration) time.Duration {
	return time.Duration(a.rand.Float64() * float64(d))
}

// holdTime returns how long to hold a lock. It scales with the interval so that, at any rate, a lock is sometimes free
// and sometimes has a queue.
func (a *actor) holdTime() time.Duration {
	if a.rand.IntN(2) == 0 {
		return 0
	}
	return a.upTo(a.interval / 3)
}

func (a *actor) exclusive(ctx context.Context) {
	_ = a.withLock(ctx, a.name, 1, a.holdTime())
}

func (a *actor) tryOnce(ctx context.Context) {
	_ = a.withLock(ctx, a.name, 1, a.holdTime(), holdfast.Wait(0))
}

// set takes the actor's lock together with two of four locks that sort before it. Sets therefore start at different
// locks, and a set that misses its second lock has to give back the actor's lock.
func (a *actor) set(ctx context.Context) {
	names := []string{a.name}
	for _, i := range a.rand.Perm(4)[:2] {
		names = append(names, fmt.Sprint("set/", i))
	}
	requested := history.Now()
	leases, err := a.client.AcquireAll(ctx, names)
	if err != nil {
		a.checkError(a.name, err)
		return
	}
	holdTime := a.holdTime()
	var wg sync.WaitGroup
	for _, lease := range leases.All {
		wg.Go(func() {
			grant := newGrant(lease.Name(), 1)
			grant.Requested = requested
			a.use(lease, grant, holdTime)
			a.checkLost(grant, lease.Release())
		})
	}
	wg.Wait()
}

func (a *actor) readWrite(ctx context.Context) {
	limit := history.Shared
	if a.rand.IntN(3) == 0 {
		limit = 1
	}
	_ = a.withLock(ctx, a.name, limit, 2*a.holdTime())
}

func (a *actor) semaphore(ctx context.Context) {
	_ = a.withLock(ctx, a.name, 2, a.upTo(a.interval))
}

// canceledWait cancels an acquire, either while its first request is in flight or while it is queued.
func (a *actor) canceledWait(ctx context.Context) {
	delay := a.upTo(a.interval / 3)
	switch a.rand.IntN(4) {
	case 0:
		delay = a.upTo(time.Millisecond)
	case 1:
		delay = a.TTL // lets the workload make progress on a slow machine
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer time.AfterFunc(delay, cancel).Stop()
	_ = a.withLock(ctx, a.name, 1, 2*a.holdTime())
}

func (a *actor) election(ctx context.Context) {
	requested := history.Now()
	err := a.client.Lead(ctx, strings.TrimPrefix(a.name, holdfast.LeaderPrefix), func(ctx context.Context) error {
		grant := newGrant(a.name, 1)
		grant.Requested = requested
		a.use(holdfast.FromContext(ctx), grant, a.holdTime())
		a.checkLost(grant, context.Cause(ctx))
		return nil
	})
	a.checkError(a.name, err)
}

// bursts makes many concurrent attempts at the same moment as the other workers, which exercises the drivers'
// pipelining, batching and connection pools.
func (w *worker) bursts(ctx context.Context) {
	const concurrency = 32
	for sleep(ctx, time.Second-history.Now().Sub(w.Epoch)%time.Second) {
		var group errgroup.Group
		group.SetLimit(concurrency)
		for _, i := range rand.Perm(4 * w.Burst)[:w.Burst] {
			group.Go(func() error {
				return w.withLock(ctx, fmt.Sprint("burst/", i), 1, 2*time.Millisecond, holdfast.Wait(0))
			})
		}
		_ = group.Wait()
	}
}

const longPrefix = "long/"

// holdLong keeps one lock for as long as possible, so that every fault hits a lease that needs renewing.
func (w *worker) holdLong(ctx context.Context) {
	for sleep(ctx, retryDelay) {
		_ = w.withLock(ctx, longPrefix+w.Name, 1, 24*time.Hour)
	}
}

// challenge waits for the peer's long-lived lock, so that an early expiry shows up as an overlap.
func (w *worker) challenge(ctx context.Context) {
	var opts []holdfast.AcquireOption
	if !w.NeverCancel {
		opts = append(opts, holdfast.Wait(w.TTL))
	}
	for sleep(ctx, retryDelay) {
		_ = w.withLock(ctx, longPrefix+w.Peer, 1, 0, opts...)
	}
}

// probe acquires free locks to measure outages. It cycles through names, because a failed attempt can leave a lock
// taken for a TTL. After ErrUnavailable it retries the same name, so that healthy shards do not hide a failed one.
func (w *worker) probe(ctx context.Context) {
	const names = 64
	for i := 0; sleep(ctx, retryDelay); {
		name := fmt.Sprintf("%s%s/%d", history.ProbePrefix, w.Name, i%names)
		if err := w.withLock(ctx, name, 1, 0, holdfast.Wait(0)); !errors.Is(err, holdfast.ErrUnavailable) {
			i++
		}
	}
}
