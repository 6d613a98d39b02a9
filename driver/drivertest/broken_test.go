package drivertest

import (
	"context"
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// broken wraps a correct driver and injects a fault.
type broken struct {
	driver.Store
	fault fault
}

type fault struct {
	caughtBy []func(*test)
	open     func(*remoteClient)
	request  func(*driver.Request)
	hold     func(*driver.Hold)
	acquire  func(ctx context.Context, s driver.Store, r driver.Request) (*driver.Hold, error)
	renew    func(ctx context.Context, s driver.Store, holds []*driver.Hold) []error
	release  func(ctx context.Context, s driver.Store, h *driver.Hold) error
}

func (f fault) in(c *remoteClient) driver.Store {
	if f.open != nil {
		f.open(c)
	}
	return &broken{c, f}
}

func (b *broken) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	changed := *r
	if b.fault.request != nil {
		b.fault.request(&changed)
	}
	if b.fault.acquire != nil {
		return b.fault.acquire(ctx, b.Store, changed)
	}
	h, err := b.Store.Acquire(ctx, &changed)
	if h != nil && b.fault.hold != nil {
		b.fault.hold(h)
	}
	return h, err
}

func (b *broken) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if b.fault.renew == nil {
		return b.Store.Renew(ctx, holds)
	}
	return b.fault.renew(ctx, b.Store, holds)
}

func (b *broken) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if b.fault.release == nil {
		return b.Store.Release(ctx, h, delay)
	}
	return b.fault.release(ctx, b.Store, h)
}

func (b *broken) Break(ctx context.Context, r *driver.BreakRequest) error {
	return b.Release(ctx, r.Hold(), 0)
}

// inspect returns the state of a lock, which is empty if the lock is free.
func inspect(ctx context.Context, s driver.Store, name string) (r driver.LockInfo) {
	for r = range s.List(ctx, name, true) {
		break
	}
	return r
}

// enqueue leaves a queue entry for r behind.
func enqueue(ctx context.Context, s driver.Store, r driver.Request) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	_, _ = s.Acquire(ctx, &r)
}

// acquireAfterPredecessor reports a grant as soon as the contender directly ahead of r has left.
func acquireAfterPredecessor(ctx context.Context, s driver.Store, r driver.Request) (*driver.Hold, error) {
	contenders := func() []driver.Contender {
		lock := inspect(ctx, s, r.Name)
		return append(lock.Holders, lock.Waiters...)
	}
	ahead := contenders()
	if len(ahead) == 0 || !r.Exclusive() {
		return s.Acquire(ctx, &r)
	}
	enqueue(ctx, s, r)
	for slices.ContainsFunc(contenders(), func(c driver.Contender) bool { return c.Owner == ahead[len(ahead)-1].Owner }) {
		if !driver.SleepJitter(ctx, 10*time.Millisecond) {
			return nil, driver.ErrHeld
		}
	}
	return &driver.Hold{Request: r, ValidFrom: driver.Now()}, nil
}

var faults map[string]fault

// The table is built in init to avoid an initialization cycle with openRemote.
func init() {
	faults = map[string]fault{
		"clients have separate queues": {
			caughtBy: []func(*test){
				oneHolderAtATime, readersExcludeWriters, semaphoreEnforcesLimit, manyGoroutinesAllAcquire,
				closeLeavesRunningWorkItsLock, minimumHoldTimeOutlastsRelease, maximumHoldTimeEvictsHungHolder,
			},
			request: func(r *driver.Request) { r.Name += r.Owner[:16] },
		},
		"long names are truncated": {
			caughtBy: []func(*test){namesDoNotCollide},
			request:  func(r *driver.Request) { r.Name = r.Name[:min(len(r.Name), 250)] },
		},
		"release ignores the owner": {
			caughtBy: []func(*test){duplicateReleaseIsHarmless, onlyOwnerRenewsOrReleases, staleHandleIsHarmless},
			release: func(ctx context.Context, s driver.Store, h *driver.Hold) error {
				other := *h
				for _, p := range inspect(ctx, s, h.Name).Holders {
					other.Owner, other.Token = p.Owner, p.Token
				}
				return s.Release(ctx, &other, 0)
			},
		},
		"renewal acquires a free lock": {
			caughtBy: []func(*test){renewalDoesNotUndoRelease, duplicateReleaseIsHarmless, lateRenewalDoesNotReviveHold},
			renew: func(ctx context.Context, s driver.Store, holds []*driver.Hold) []error {
				errs := s.Renew(ctx, holds)
				for i, h := range holds {
					if errors.Is(errs[i], driver.ErrLost) {
						_, errs[i] = s.Acquire(ctx, &driver.Request{Name: h.Name, Owner: h.Owner, TTL: h.TTL, Limit: 1})
					}
				}
				return errs
			},
		},
		"renewal skips the store": {
			caughtBy: []func(*test){
				holderDetectsForcedRelease, detachedHoldMovesToAnotherClient, pausedHolderDetectsLoss,
				clientsTakeTurnsRenewing, contentionDoesNotStarveRenewal,
			},
			renew: func(_ context.Context, _ driver.Store, holds []*driver.Hold) []error {
				return make([]error, len(holds))
			},
		},
		"renewal returns one result per batch": {
			caughtBy: []func(*test){thousandsOfLocksAreRenewed},
			renew: func(ctx context.Context, s driver.Store, holds []*driver.Hold) []error {
				return slices.Repeat([]error{errors.Join(s.Renew(ctx, holds)...)}, len(holds))
			},
		},
		"renewal ignores the name": {
			caughtBy: []func(*test){ownerCanHoldTwoLocks},
			renew: func(ctx context.Context, s driver.Store, holds []*driver.Hold) []error {
				errs := s.Renew(ctx, holds)
				for i, h := range holds {
					for j, other := range holds {
						if h.Owner == other.Owner && errs[j] == nil {
							errs[i] = nil
						}
					}
				}
				return errs
			},
		},
		"TTL is clamped": {
			caughtBy: []func(*test){longTTLIsHonored, unsupportedTTLIsRejected, expiryNeverMovesEarlier},
			request:  func(r *driver.Request) { r.TTL = time.Second },
		},
		"token is not compared": {
			caughtBy: []func(*test){tokenDistinguishesGrantsToOneOwner},
			hold:     func(h *driver.Hold) { h.Token = 0 },
		},
		"release delay is ignored": {
			caughtBy: []func(*test){
				delayedReleaseShortensHold, delayedReleaseOutlivesClient, forcedReleaseEndsDelay, detachIsRejected,
			},
			release: func(ctx context.Context, s driver.Store, h *driver.Hold) error { return s.Release(ctx, h, 0) },
		},
		"retries change the owner": {
			caughtBy: []func(*test){acquireIsIdempotent, detachedWaitResumesOnAnotherClient, retryCannotChangeLimit},
			request:  func(r *driver.Request) { r.Owner = random(16) + random(16) },
		},
		"token is constant": {
			caughtBy: []func(*test){tokensIncrease, clientsSurviveServerRestart, listReportsHolders},
			hold:     func(h *driver.Hold) { h.Token = 1 },
		},
		"holds expire early": {
			caughtBy: []func(*test){holdOutlastsDeadline},
			request:  func(r *driver.Request) { r.TTL /= 2 },
			hold:     func(h *driver.Hold) { h.TTL *= 2 },
		},
		"late responses are trusted": {
			caughtBy: []func(*test){pausedWaiterRejectsStaleGrant, clientsSurviveServerPause},
			open:     func(c *remoteClient) { c.hangs = true },
			hold:     func(h *driver.Hold) { h.ValidFrom = driver.Now() },
		},
		"holds expire late": {
			caughtBy: []func(*test){
				killedProcessCostsOneTTL, newClientAcquiresExpiredLock, longTTLDoesNotExtendOtherHolds,
				detachedHoldExpiresWhileClientLives,
			},
			request: func(r *driver.Request) { r.TTL *= 100 },
			hold:    func(h *driver.Hold) { h.TTL /= 100 },
		},
		"canceled waiters stay queued": {
			caughtBy: []func(*test){canceledWaitersDoNotBlockQueue, canceledAcquireLeavesNothing},
			acquire: func(ctx context.Context, s driver.Store, r driver.Request) (*driver.Hold, error) {
				h, err := s.Acquire(ctx, &r)
				if r.Wait && ctx.Err() != nil {
					r.Owner, r.TTL = random(16)+random(16), 100*r.TTL
					enqueue(context.Background(), s, r)
				}
				return h, err
			},
		},
		"a canceled request arrives after its release": {
			caughtBy: []func(*test){cancelDuringGrantLeavesNothing},
			acquire: func(ctx context.Context, s driver.Store, r driver.Request) (*driver.Hold, error) {
				h, err := s.Acquire(ctx, &r)
				if r.Wait && ctx.Err() != nil {
					time.AfterFunc(5*time.Millisecond, func() { enqueue(context.Background(), s, r) })
				}
				return h, err
			},
		},
		"failed attempts stay queued": {
			caughtBy: []func(*test){failedTryLeavesNothing},
			acquire: func(ctx context.Context, s driver.Store, r driver.Request) (*driver.Hold, error) {
				h, err := s.Acquire(ctx, &r)
				if err != nil && !r.Wait {
					r.Wait = true
					enqueue(ctx, s, r)
				}
				return h, err
			},
		},
		"waiters lose their position": {
			caughtBy: []func(*test){waitersAreServedInOrder},
			acquire: func(ctx context.Context, s driver.Store, r driver.Request) (*driver.Hold, error) {
				for {
					short, cancel := context.WithTimeout(ctx, rand.N(r.TTL/10))
					h, err := s.Acquire(short, &r)
					cancel()
					if err == nil || !r.Wait || ctx.Err() != nil {
						return h, err
					}
					_ = s.Release(ctx, &driver.Hold{Request: r}, 0)
				}
			},
		},
		"waiters never refresh": {
			caughtBy: []func(*test){idleClientCanWait, waitersKeepTheirPosition},
			acquire: func(ctx context.Context, s driver.Store, r driver.Request) (*driver.Hold, error) {
				if r.Wait {
					enqueue(ctx, s, r)
					for holder := ""; holder != r.Owner && driver.SleepJitter(ctx, 10*time.Millisecond); {
						for _, p := range inspect(ctx, s, r.Name).Holders {
							holder = p.Owner
						}
					}
				}
				return s.Acquire(ctx, &r)
			},
		},
		"readers overtake a waiting writer": {
			caughtBy: []func(*test){mixedLimitsShareOneQueue},
			acquire: func(ctx context.Context, s driver.Store, r driver.Request) (*driver.Hold, error) {
				if held := inspect(ctx, s, r.Name).Holders; r.Limit < 0 && len(held) > 0 && held[0].Limit < 0 {
					r.Name += "/readers"
				}
				return s.Acquire(ctx, &r)
			},
		},
		"a waiter takes its predecessor's departure for a grant": {
			caughtBy: []func(*test){removedWaiterIsNotGranted, departingPredecessorIsNotAGrant},
			acquire:  acquireAfterPredecessor,
		},
		"readers exclude each other": {
			caughtBy: []func(*test){releaseWakesAllReaders, readersExcludeWriters},
			request:  func(r *driver.Request) { r.Limit = max(r.Limit, 1) },
		},
		"Close leaks a goroutine": {
			caughtBy: []func(*test){closedClientLeavesNoGoroutine},
			open:     func(*remoteClient) { go func() { select {} }() },
		},
	}
}

// recorder records failures instead of reporting them.
type recorder struct {
	testing.TB
	failed atomic.Bool
}

func (r *recorder) Failed() bool { return r.failed.Load() }

func (r *recorder) Errorf(format string, args ...any) {
	r.failed.Store(true)
	r.Logf(format, args...)
}

// TestBroken checks that every case fails on at least one faulty driver.
func TestBroken(t *testing.T) {
	caught := map[string]bool{}
	for name, f := range faults {
		for _, run := range f.caughtBy {
			c := cases[slices.IndexFunc(cases, func(c testCase) bool {
				return reflect.ValueOf(c.run).Pointer() == reflect.ValueOf(run).Pointer()
			})]
			caught[c.name()] = true
			t.Run(name+"/"+c.name(), func(t *testing.T) {
				if c.needs&serial == 0 {
					t.Parallel()
				}
				server := serve(t, memlock.New()).server(time.Second)
				server.URL += "#" + name
				suite, err := newSuite(openRemote, server)
				if err != nil {
					t.Fatal(err)
				}
				suite.waitTimeout = 3 * suite.TTL
				for range 3 { // some faults depend on timing
					r := &recorder{TB: t}
					if suite.run(r, c); r.Failed() {
						return
					}
				}
				t.Error("the case did not detect the fault")
			})
		}
	}
	for _, c := range cases {
		if !caught[c.name()] {
			t.Errorf("no fault exercises %s", c.name())
		}
	}
}
