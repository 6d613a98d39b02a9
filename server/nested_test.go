package server

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func TestBatchLargerThanHoldLimitEnds(t *testing.T) {
	tier.Slow(t)
	for name, isRun := range map[string]struct{ outer, inner bool }{
		"lock in lock": {false, false},
		"run in lock":  {false, true},
		"lock in run":  {true, false},
		"run in run":   {true, true},
	} {
		for _, via := range []string{"Go", "HTTP"} {
			t.Run(name+"/"+via, func(t *testing.T) {
				if !isRun.outer || via == "Go" {
					tier.Long(t) // these reach the same code in the daemon
				}
				synctest.Test(t, func(t *testing.T) {
					store := newSmallStore()
					store.latency = time.Millisecond // so that concurrent requests overshoot the limit
					d := newDaemon(t, store, &Options{Limits: Limits{Locks: 100}})
					call := httpCaller{d}.call
					if via == "Go" {
						call = goCaller(t, d.dial(1)...)
					}
					wantNoFailures(t, 300, func() error {
						return call(t.Context(), isRun.outer, time.Minute, func(ctx context.Context) (string, error) {
							time.Sleep(time.Second)
							return "", call(ctx, isRun.inner, nestedWait, trivial)
						})
					})
				})
			})
		}
	}
}

// Only the first of a Go client's waiters for a lock sends requests, and here that one is new work.
func TestNestedCallIsNotStuckBehindRefusedWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), &Options{Limits: Limits{Locks: 1}})
		locks, err := holdfast.New(d.dial(1)[0], nil)
		must(t, err)
		defer locks.Close()
		nothing := func(context.Context) error { return nil }
		must(t, locks.Do(t.Context(), "outer", func(ctx context.Context) error {
			go locks.Do(t.Context(), "inner", nothing)
			time.Sleep(time.Second)
			return locks.Do(ctx, "inner", nothing, holdfast.Wait(time.Minute))
		}))
	})
}

func TestSetOfClientIsNotStalledByLimitOnLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), &Options{Limits: Limits{Locks: 2}})
		locks, err := holdfast.New(d.dial(1)[0], nil)
		must(t, err)
		defer locks.Close()
		start := time.Now()
		set, err := locks.AcquireAll(t.Context(), strings.Split("abcdefghij", ""), holdfast.Wait(time.Minute))
		must(t, err)
		equal(t, "waited", time.Since(start) >= time.Second, false)
		must(t, set.Release())
	})
}

func TestNestedCallsCannotLeakWithoutLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		opts := tenants()
		opts.Limits = Limits{Locks: 1, Connections: 16}
		shop := newDaemon(t, newStore(), opts).as("shop")
		shop.post(200, "/v1/acquire", `{"name":"shop/1"}`)
		shop.post(429, "/v1/acquire", `{"name":"shop/2"}`)
		for i := range 16 {
			shop.post(200, "/v1/acquire", `{"name":"shop/2/%d","within":"1"}`, i)
		}
		refusal := shop.post(429, "/v1/acquire", `{"name":"shop/3","within":"1"}`).text
		equal(t, "names the allowance", strings.Contains(refusal, "17 for nested calls"), true)
		shop.as("bank").post(200, "/v1/acquire", `{"name":"bank/1"}`)
	})
}
