package engine_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/memlock"
)

const setRoundTrip = 10 * time.Millisecond

// distantClient returns a client whose round trip to the server takes setRoundTrip, and up to twice jitter more.
func distantClient(t *testing.T, server driver.Store, seed uint64, jitter time.Duration) *holdfast.Client {
	l := newLink(server, seed)
	l.set(conditions{latency: setRoundTrip / 2, jitter: jitter})
	t.Cleanup(l.inFlight.Wait)
	return newClient(t, l, &holdfast.Options{})
}

func numberedNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("item/%04d", i)
	}
	return names
}

func heldNames(server driver.Store) []string {
	var names []string
	for _, lock := range snapshot(server, "", false) {
		names = append(names, lock.Name)
	}
	slices.Sort(names)
	return names
}

func TestRoundTripsOfFreeSet(t *testing.T) {
	for _, c := range []struct {
		names, want int
		opts        []holdfast.AcquireOption
	}{
		{names: 1, want: 2},
		{names: 2, want: 3},
		{names: 10, want: 3},
		{names: 33, want: 3},
		{names: 100, want: 6},
		{names: 10, want: 3, opts: []holdfast.AcquireOption{holdfast.Wait(time.Second)}},
		{names: 10, want: 3, opts: []holdfast.AcquireOption{holdfast.Shared()}},
		{names: 10, want: 3, opts: []holdfast.AcquireOption{holdfast.Limit(3)}},
		{names: 10, want: 11, opts: []holdfast.AcquireOption{holdfast.Wait(0)}},
	} {
		synctest.Test(t, func(t *testing.T) {
			client, names := distantClient(t, memlock.New(), 0, 0), numberedNames(c.names)
			start := time.Now()
			set, err := client.AcquireAll(t.Context(), names, c.opts...)
			storetest.Must(t, err)
			if !slices.EqualFunc(set.All, names, func(l *holdfast.Lease, name string) bool { return l.Name() == name }) {
				t.Errorf("the leases of %d names are not complete and sorted", c.names)
			}
			wantErr(t, set.Release())
			if got := int(time.Since(start) / setRoundTrip); got != c.want {
				t.Errorf("a set of %d with %d options took %d round trips, want %d", c.names, len(c.opts), got, c.want)
			}
		})
	}
}

func TestLockThatSetGivesBackLeavesNoTrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memlock.New()
		blocker := acquire(t, newClient(t, server, nil), "c")
		var events []string
		var log strings.Builder
		c := newClient(t, server, &holdfast.Options{
			Logger:  slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})),
			OnEvent: func(e holdfast.Event) { events = append(events, fmt.Sprint(e.Type, " ", e.Name)) },
		})
		var set *holdfast.Leases
		var wg sync.WaitGroup
		wg.Go(func() {
			var err error
			set, err = c.AcquireAll(t.Context(), []string{"a", "b", "c", "later-1", "later-2"}, holdfast.HoldAtLeast(time.Hour))
			wantErr(t, err)
		})
		synctest.Wait()
		if held := heldNames(server); !slices.Equal(held, []string{"a", "b", "c"}) {
			t.Errorf("%q are taken while the set waits for c", held)
		}
		if strings.Contains(log.String(), "later") {
			t.Errorf("the log names a lock that was given back:\n%s", &log)
		}

		wantErr(t, blocker.Release())
		wg.Wait()
		var want []string
		for _, l := range set.All {
			want = append(want, "waiting "+l.Name(), "acquired "+l.Name())
		}
		if !slices.Equal(events, want) {
			t.Errorf("events %q, want %q", events, want)
		}
	})
}

func TestFailedSetLeavesNoLockAndNoMinimum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, names := memlock.New(), numberedNames(50)
		acquire(t, newClient(t, server, nil), names[40])
		_, err := distantClient(t, server, 0, 0).
			AcquireAll(t.Context(), names, holdfast.Wait(time.Second), holdfast.HoldAtLeast(time.Hour))
		wantErr(t, err, holdfast.ErrHeld)
		if e, ok := errors.AsType[*holdfast.Error](err); !ok || e.Name != names[40] {
			t.Errorf("error %v, want one about %s", err, names[40])
		}
		if held := heldNames(server); !slices.Equal(held, names[40:41]) {
			t.Errorf("%q are taken", held)
		}
	})
}

// The interruption comes in each phase: the first lock, the tries, giving back, and the wait for the missed lock.
func TestInterruptedSetLeavesNoLock(t *testing.T) {
	for after := time.Duration(1); after < 4*setRoundTrip; after += setRoundTrip / 3 {
		for _, closes := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				server, names := memlock.New(), numberedNames(10)
				acquire(t, newClient(t, server, nil), names[5])
				c := distantClient(t, server, 0, 0)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				interrupt, want := cancel, context.Canceled
				if closes {
					interrupt, want = func() { _ = c.Close() }, holdfast.ErrClosed
				}
				var interruption sync.WaitGroup
				interruption.Go(func() {
					time.Sleep(after)
					interrupt()
				})
				start := time.Now()
				_, err := c.AcquireAll(ctx, names)
				wantErr(t, err, want)
				if !closes && time.Since(start) != after {
					t.Errorf("a set that was canceled after %v returned after %v", after, time.Since(start))
				}
				interruption.Wait()
				time.Sleep(100*time.Millisecond + 3*setRoundTrip) // a release that has overtaken its try is repeated
				if held := heldNames(server); !slices.Equal(held, names[5:6]) {
					t.Errorf("%q are taken after an interruption at %v", held, after)
				}
			})
		}
	}
}

func TestSetStartsOverIfTriedLockIsLostBeforeItIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memlock.New()
		operator := newClient(t, server, nil)
		var broken atomic.Bool
		c := newClient(t, server, &holdfast.Options{TTL: ttl, OnEvent: func(e holdfast.Event) {
			if e.Type == holdfast.EventAcquired && e.Name == "b" && !broken.Swap(true) {
				for _, holder := range snapshot(server, "c", true)[0].Holders {
					wantErr(t, operator.Break(t.Context(), "c", holder.Owner, "test"))
				}
				time.Sleep(ttl) // a renewal finds the loss
			}
		}})
		set, err := c.AcquireAll(t.Context(), []string{"a", "b", "c", "d"})
		storetest.Must(t, err)
		if !broken.Load() || !set.Valid() || len(heldNames(server)) != 4 {
			t.Errorf("the set is valid: %t, and %q are taken", set.Valid(), heldNames(server))
		}
	})
}

func TestSetSharesOrRefusesLocksOfEnclosingLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, names := newClient(t, memlock.New(), nil), []string{"a", "b", "c", "d"}
		outer := acquire(t, c, "c", holdfast.Shared())
		_, err := c.AcquireAll(outer.Context(), names, holdfast.Shared())
		wantErr(t, err, holdfast.ErrSelfDeadlock)
		set, err := c.AcquireAll(outer.Context(), names, holdfast.Shared(), holdfast.Reentrant())
		storetest.Must(t, err)
		if set.All[2].Owner() != outer.Owner() {
			t.Error("the set has a second hold on c")
		}
	})
}

func TestOneOfTwoSetsThatDoNotWaitLongSucceeds(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Millisecond, time.Second} {
		for seed := range uint64(100) {
			synctest.Test(t, func(t *testing.T) {
				server := memlock.New()
				var successes atomic.Int32
				var wg sync.WaitGroup
				for i, first := range []string{"a", "b"} {
					c := distantClient(t, server, 2*seed+uint64(i), setRoundTrip)
					wg.Go(func() {
						if _, err := c.AcquireAll(t.Context(), append(numberedNames(8), first), holdfast.Wait(wait)); err == nil {
							successes.Add(1)
						}
					})
				}
				wg.Wait()
				if n := successes.Load(); n != 1 {
					t.Errorf("with a wait of %v and seed %d, %d sets succeeded", wait, seed, n)
				}
			})
		}
	}
}

// Every lock has callers that ask for it again at once, so the locks of a set are never all free at the same time.
func TestOverlappingSetsNeitherDeadlockNorStarve(t *testing.T) {
	for seed := range uint64(1 + *seeds/10) {
		synctest.Test(t, func(t *testing.T) {
			server, names := memlock.New(), numberedNames(12)
			ctx, stop := context.WithCancel(t.Context())
			var singles, sets sync.WaitGroup
			inUse := map[string]*atomic.Bool{}
			for _, name := range names {
				inUse[name] = new(atomic.Bool)
			}
			use := func(set *holdfast.Leases) {
				for _, l := range set.All {
					if inUse[l.Name()].Swap(true) {
						t.Errorf("%s has two holders", l.Name())
					}
				}
				time.Sleep(3 * setRoundTrip)
				for _, l := range set.All {
					inUse[l.Name()].Store(false)
				}
				wantErr(t, set.Release())
			}
			random := rand.New(rand.NewPCG(seed, 3))
			for _, name := range names {
				c := distantClient(t, server, random.Uint64(), setRoundTrip)
				singles.Go(func() {
					for ctx.Err() == nil {
						if set, err := c.AcquireAll(ctx, []string{name}); err == nil {
							use(set)
						}
					}
				})
			}
			for range 3 {
				c := distantClient(t, server, random.Uint64(), setRoundTrip)
				for range 2 {
					wanted := slices.DeleteFunc(slices.Clone(names), func(string) bool { return random.IntN(3) == 0 })
					sets.Go(func() {
						limited, cancel := context.WithTimeout(ctx, time.Minute) // each of 72 waits lasts a few round trips
						defer cancel()
						set, err := c.AcquireAll(limited, wanted)
						wantErr(t, err)
						if err == nil {
							use(set)
						}
					})
				}
			}
			sets.Wait()
			stop()
			singles.Wait()
		})
	}
}
