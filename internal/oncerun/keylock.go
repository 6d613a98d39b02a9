package oncerun

import (
	"context"
	"time"

	"github.com/holdfast-go/holdfast/internal/engine"
)

// unneededLockWait is how long a call waits for the outcome of an acquire that it turns out not to need. Canceling the
// acquire at once would leave any grant to a cleanup in the background, which a program that exits never performs.
const unneededLockWait = 100 * time.Millisecond

// A keyLock is the lock of one call. It saves round trips on a store with [driver.Info.CheapLocks], in two ways:
//
//   - If the client's previous call needed its lock, the acquire begins while the key is being looked up. If that guess
//     is wrong, the call takes one more round trip, to release the lock.
//   - In such a call, the helper process answers its application without waiting for the release. Any other program
//     must wait, because it may exit as soon as the call returns.
type keyLock struct {
	locks *engine.Client
	state *clientState
	name  string
	opts  []engine.AcquireOption

	mayStartEarly, inHelper bool

	cancelEarly context.CancelFunc // nil unless the acquire has begun early
	earlyDone   chan struct{}      // closed once that acquire has set lease and err

	lease *engine.Lease
	err   error
}

// newKeyLock returns the lock of key, without acquiring it. The settings must be those that opts select.
func (r *Runner) newKeyLock(key string, opts []engine.AcquireOption, settings *engine.AcquireOptions) *keyLock {
	return &keyLock{
		locks: r.Locks, state: stateOf(r.Locks), name: LockPrefix + key, opts: opts,
		mayStartEarly: r.Locks.Info().CheapLocks && settings.HoldAtLeast == 0, // a replay must leave no minimum hold time
		inHelper:      settings.Remote != nil,
	}
}

// startEarly begins the acquire in the background, if the call is likely to need the lock. It may be called again.
func (k *keyLock) startEarly(ctx context.Context) {
	if !k.mayStartEarly || k.cancelEarly != nil || !k.state.neededLock.Load() {
		return
	}
	if ctx.Done() == nil && engine.FromContext(ctx) != nil {
		return // deadlock detection knows such background work by its context, which must therefore stay uncancelable
	}
	ctx, k.cancelEarly = context.WithCancel(ctx)
	k.earlyDone = make(chan struct{})
	go func() {
		defer close(k.earlyDone)
		k.acquireNow(ctx)
	}()
}

// acquire blocks until the call has the lock, or has failed to get it. The lease's context is canceled when ctx is.
func (k *keyLock) acquire(ctx context.Context) (*engine.Lease, error) {
	if k.cancelEarly == nil {
		k.acquireNow(ctx)
	} else {
		<-k.earlyDone
	}
	return k.lease, k.err
}

func (k *keyLock) acquireNow(ctx context.Context) {
	// After a key has been forgotten, its next run would otherwise find the lock of its previous run held.
	release, _ := k.state.releases.Load(k.name)
	if done, ok := release.(chan struct{}); ok {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	k.lease, k.err = k.locks.AcquireForWork(ctx, k.name, k.opts...)
}

// close ends any acquire that is still under way, and releases the lock if the call still has it.
func (k *keyLock) close() {
	if k.cancelEarly != nil {
		defer k.cancelEarly()
		timer := time.AfterFunc(unneededLockWait, k.cancelEarly)
		<-k.earlyDone
		timer.Stop()
	}
	if k.lease == nil {
		return
	}
	if !k.inHelper || k.cancelEarly == nil {
		_ = k.lease.Release() // the client keeps trying
		return
	}
	done := make(chan struct{})
	k.state.releases.Store(k.name, done)
	go func() {
		defer close(done)
		defer k.state.releases.CompareAndDelete(k.name, done)
		_ = k.lease.Release()
	}()
}
