package server

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/wire"
)

const (
	acquireMany = "/v1/acquire-many"
	releaseMany = "/v1/release-many"
)

func jsonList(items []string) string {
	data, _ := json.Marshal(items)
	return string(data)
}

func numberedNames(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%s%04d", prefix, i))
	}
	return names
}

func (r *response) leases() []wire.Lease {
	var set wire.AcquireManyResponse
	json.Unmarshal([]byte(r.text), &set)
	return set.Locks
}

func (r *response) problem() (p wire.Problem) {
	json.Unmarshal([]byte(r.text), &p)
	return p
}

// ids returns the body that renews or releases the leases of r.
func (r *response) ids() string {
	var ids []string
	for _, lease := range r.leases() {
		ids = append(ids, lease.ID)
	}
	return `{"ids":` + jsonList(ids) + `}`
}

// wantEach checks the status of each lock in the response to a request for several.
func (d *daemon) wantEach(status int, path, body string) {
	d.t.Helper()
	for _, result := range d.post(200, path, "%s", body).Locks {
		equal(d.t, "status with the detail "+result.Detail, result.Status, status)
	}
}

func (d *daemon) wantHolders(n int, names ...string) {
	d.t.Helper()
	for _, name := range names {
		equal(d.t, "holders of "+name, len(d.get(200, "/v1/lock?name="+name).Holders), n)
	}
}

// distant returns a store in which each acquire and release takes a millisecond.
func distant(store driver.Store) *storetest.Fake {
	return &storetest.Fake{
		Store: store,
		AcquireFunc: func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
			time.Sleep(time.Millisecond)
			return store.Acquire(ctx, r)
		},
		ReleaseFunc: func(ctx context.Context, h *driver.Hold, delay time.Duration) error {
			time.Sleep(time.Millisecond)
			return store.Release(ctx, h, delay)
		},
	}
}

func TestSetIsAcquiredAndReleased(t *testing.T) {
	for _, fields := range []string{
		``, `,"wait_ms":1000`, `,"request_id":"r"`, `,"request_id":"r","try_first":3`, `,"limit":-1`, `,"limit":2`,
	} {
		for _, store := range []func() driver.Store{
			func() driver.Store { return newStore() }, func() driver.Store { return sessionBound(newStore()) },
		} {
			synctest.Test(t, func(t *testing.T) {
				d := newDaemon(t, store(), nil)
				r := d.post(200, acquireMany, `{"names":["c","a","b","a"]%s}`, fields)
				equal(t, "leases", len(r.leases()), 3)
				for i, lease := range r.leases() {
					equal(t, "name", lease.Name, string(rune('a'+i)))
					equal(t, "has its full TTL", lease.TTL > 29_000, true)
				}
				time.Sleep(29 * time.Second)
				d.wantHolders(1, "a", "b", "c")
				d.wantEach(200, "/v1/renew-many", r.ids())
				d.wantEach(204, releaseMany, r.ids())
				d.wantHolders(0, "a", "b", "c")
				d.wantEach(410, releaseMany, r.ids())
			})
		}
	}
}

func TestSetTakesFewRoundTripsInOneGroup(t *testing.T) {
	for _, fields := range []string{`"wait_ms":1000`, `"request_id":"r","try_first":30`} {
		synctest.Test(t, func(t *testing.T) {
			store := distant(newStore())
			acquire := store.AcquireFunc
			var groups sync.Map
			store.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
				groups.Store(r.Name, callinfo.GroupOf(ctx))
				return acquire(ctx, r)
			}
			d := newDaemon(t, store, nil)
			time.Sleep(time.Second) // for the store's ID
			names := numberedNames("n", 30)
			start := time.Now()
			d.wantEach(204, releaseMany, d.post(200, acquireMany, `{"names":%s,%s}`, jsonList(names), fields).ids())
			equal(t, "time", time.Since(start), 3*time.Millisecond)
			second, _ := groups.Load(names[1])
			for i, name := range names {
				group, _ := groups.Load(name)
				equal(t, name+" is a nested call of the set", group != "" && group == second, i > 0)
			}
		})
	}
}

func TestSetIsCheckedBeforeAnyLockIsTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &storetest.Fake{Store: newStore()}
		store.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
			if strings.HasPrefix(r.Name, "shop/") {
				t.Errorf("%s was requested", r.Name)
			}
			return store.Store.Acquire(ctx, r)
		}
		d := newDaemon(t, store, tenants()).as("shop")
		for _, test := range []struct {
			status       int
			body, detail string
		}{
			{403, `"names":["shop/a","zoo/b"]`, "zoo/b"},
			{422, `"names":["shop/a","shop/b\n"]`, `shop/b\n`},
			{422, `"names":[]`, "at least one"},
			{422, `"names":` + jsonList(numberedNames("shop/", 1001)), "1001"},
			{422, `"names":["shop/a"],"wait_ms":-1`, "wait_ms -1"},
			{422, `"names":["shop/a"],"wait_ms":3600001`, "wait_ms 3600001"},
			{422, `"names":["shop/a"],"ttl_ms":-1`, "TTL"},
			{422, `"names":["shop/a"],"limit":-2`, "limit"},
			{422, `"names":["shop/a"],"ttl":5`, "ttl"},
			{422, `"names":["shop/a"],"try_first":1`, "request_id"},
			{422, `"names":["shop/a"],"try_first":2,"request_id":"r"`, "try_first 2"},
			{422, `"names":["shop/a"],"holding":["x"]`, "holding[0]"},
		} {
			if p := d.post(test.status, acquireMany, "{%s}", test.body).problem(); !strings.Contains(p.Detail, test.detail) {
				t.Errorf("detail %q lacks %q", p.Detail, test.detail)
			}
		}
		d.post(422, releaseMany, `{}`)
		d.post(422, releaseMany, `{"ids":["x"],"names":["shop/a"],"request_id":"r"}`)
		d.post(403, releaseMany, `{"names":["zoo/b"],"request_id":"r"}`)
		d.wantEach(422, releaseMany, `{"ids":["x"]}`)
		d.wantEach(403, releaseMany, d.as("bank").post(200, acquireMany, `{"names":["bank/a"]}`).ids())
	})
}

func TestLargestSetFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), nil)
		names := numberedNames(strings.Repeat("<", driver.MaxNameLen-4), 1000) // JSON escapes that character
		label := strings.Repeat("<", driver.MaxLabelLen)
		r := d.post(200, acquireMany, `{"names":%s,"label":%q}`, jsonList(append(names, names[0])), label)
		equal(t, "leases", len(r.leases()), 1000)
		d.wantEach(204, releaseMany, r.ids())
	})
}

func TestFailedSetLeavesNoLockAndNoGrantEvent(t *testing.T) {
	for _, wait := range []int{0, 2000} {
		synctest.Test(t, func(t *testing.T) {
			store := newStore()
			store.Hold("c")
			var events []string
			d := newDaemon(t, store, &Options{OnEvent: func(e holdfast.Event) {
				if e.Name != "" {
					events = append(events, fmt.Sprint(e.Type, " ", e.Name))
				}
			}})
			p := d.post(423, acquireMany, `{"names":["a","b","c","d"],"wait_ms":%d}`, wait).problem()
			equal(t, "problem", fmt.Sprintf("%s %d %v", p.Name, p.Acquired, p.Waited), fmt.Sprint("c 2 ", wait))
			d.wantHolders(0, "a", "b", "d")

			// With a request ID, the caller gives the locks back.
			d.post(410, acquireMany, `{"names":["a","b","c","d"],"request_id":"r","try_first":4}`)
			d.post(200, releaseMany, `{"names":["a","b","c","d"],"request_id":"r"}`)
			d.wantHolders(0, "a", "b", "d")
			equal(t, "events", strings.Join(events, ", "), "waiting c, failed c")
		})
	}
}

func TestWaitingSetKeepsOnlyEarlierLocks(t *testing.T) {
	for _, fields := range []string{``, `,"request_id":"r"`} {
		synctest.Test(t, func(t *testing.T) {
			a, b := newReplicas(t, nil)
			blocker := b.post(200, "/v1/acquire", `{"name":"c","ttl_ms":600000}`)
			result, _ := a.start(acquireMany, `{"names":["a","b","c","d","e"],"wait_ms":600000`+fields+`}`)
			b.wantHolders(0, "d", "e")
			b.post(423, "/v1/acquire", `{"name":"b","wait_ms":100000}`)
			b.post(204, "/v1/release", `{"id":%q}`, blocker.ID)
			r := <-result
			equal(t, "status", r.status, 200)
			time.Sleep(r.leases()[0].TTL.Duration())
			equal(t, "has its full TTL", r.leases()[0].TTL > 29_000, true)
			b.wantEach(204, releaseMany, r.ids())
		})
	}
}

func TestSetStartsOverAfterLoss(t *testing.T) {
	for _, noticedAfter := range []time.Duration{0, 3 * time.Second} { // at the end, or during the wait
		for fields, status := range map[string]int{``: 200, `,"request_id":"r"`: 410} {
			synctest.Test(t, func(t *testing.T) {
				store := newStore()
				d := newDaemon(t, store, nil)
				blocker := d.post(200, "/v1/acquire", `{"name":"c"}`)
				result, _ := d.start(acquireMany, `{"names":["a","b","c"],"wait_ms":60000`+fields+`}`)
				store.Lose("b")
				time.Sleep(noticedAfter)
				d.post(204, "/v1/release", `{"id":%q}`, blocker.ID)
				r := <-result
				equal(t, "status", r.status, status)
				if status == 200 {
					d.wantEach(204, releaseMany, r.ids())
				} else {
					equal(t, "lock", r.problem().Name, "b")
				}
			})
		}
	}
}

func TestSetOfDepartedCallerIsFreedSoon(t *testing.T) {
	for fields, limit := range map[string]time.Duration{``: 0, `,"request_id":"r"`: 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			store := newStore()
			store.Hold("b")
			d := newDaemon(t, store, nil)
			_, disconnect := d.start(acquireMany, `{"names":["a","b"],"ttl_ms":3600000,"wait_ms":60000`+fields+`}`)
			time.Sleep(20 * time.Second)
			disconnect()
			if elapsed := d.timeUntilFree("a"); elapsed > limit {
				t.Errorf("the lock stayed taken for %v", elapsed)
			}
		})
	}
}

func TestPollingSetKeepsLocksAndPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := distant(newStore())
		daemons := []*daemon{newDaemon(t, store, nil), newDaemon(t, store, nil)}
		d := daemons[0]
		names := numberedNames("n", 1000)
		blocker := d.post(200, "/v1/acquire", `{"name":"n0998","ttl_ms":600000}`)
		poll := func(first int) string {
			body := `{"names":%s,"request_id":"r","wait_ms":500,"ttl_ms":2000,"try_first":%d}`
			return fmt.Sprintf(body, jsonList(names), first)
		}
		first := d.post(423, acquireMany, "%s", poll(0)).problem().Acquired
		equal(t, "acquired", first, 998)
		d.post(423, acquireMany, "%s", poll(first))
		rivals := make([]<-chan *response, 2)
		for i, name := range []string{"n0000", "n0998"} {
			rivals[i], _ = d.start("/v1/acquire", fmt.Sprintf(`{"name":%q,"wait_ms":600000}`, name))
		}
		for i := range 12 {
			daemons[i%2].post(423, acquireMany, "%s", poll(first))
		}
		d.post(204, "/v1/release", `{"id":%q}`, blocker.ID)
		r := d.post(200, acquireMany, "%s", poll(first))
		equal(t, "rivals that were served", len(rivals[0])+len(rivals[1]), 0)
		d.wantEach(204, releaseMany, r.ids())
	})
}

// A copy of a request that misses a lock must leave the other locks to the caller, which may hold them.
func TestDuplicateOfSetRemovesNoGrant(t *testing.T) {
	for _, fields := range []string{`"try_first":4`, `"wait_ms":2000`} {
		synctest.Test(t, func(t *testing.T) {
			a, b := newReplicas(t, nil)
			body := `{"names":["a","b","c","d"],"request_id":"r",` + fields + `}`
			held := a.post(200, acquireMany, "%s", body).leases()
			for i, lease := range b.post(200, acquireMany, "%s", body).leases() {
				equal(t, "token after a retry", lease.Token, held[i].Token)
			}
			a.post(204, "/v1/release", `{"id":%q}`, held[1].ID)
			a.post(200, "/v1/acquire", `{"name":"b"}`)
			equal(t, "the duplicate has failed", b.postAny(acquireMany, "%s", body).status >= 400, true)
			time.Sleep(20 * time.Second)
			for _, lease := range slices.Delete(held, 1, 2) {
				a.post(204, "/v1/release", `{"id":%q}`, lease.ID)
			}
		})
	}
}

func TestLateGiveBackRemovesNoGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &storetest.Fake{Store: newStore()}
		var late atomic.Pointer[driver.Hold]
		store.ReleaseFunc = func(ctx context.Context, h *driver.Hold, delay time.Duration) error {
			if h.Name == "c" && late.CompareAndSwap(nil, &driver.Hold{Request: h.Request}) {
				return driver.ErrUnavailable
			}
			return store.Store.Release(ctx, h, delay)
		}
		d := newDaemon(t, store, nil)
		d.post(200, "/v1/acquire", `{"name":"b","ttl_ms":2000}`)
		r := d.post(200, acquireMany, `{"names":["a","b","c"],"wait_ms":10000}`)
		_ = store.Store.Release(t.Context(), late.Load(), 0)
		d.wantEach(204, releaseMany, r.ids())
	})
}

func TestLateSetLeavesNoLock(t *testing.T) {
	for _, fields := range []string{`"try_first":3`, `"wait_ms":10000`} {
		synctest.Test(t, func(t *testing.T) {
			a, b := newReplicas(t, nil)
			b.wantEach(410, releaseMany, `{"names":["a","b","c"],"request_id":"r","unanswered":true}`)
			retry := b.post(200, acquireMany, `{"names":["d","e","f"],"request_id":"r","unanswered":true}`)
			b.wantEach(204, releaseMany, retry.ids())
			time.Sleep(20 * time.Second)
			for _, names := range [][]string{{"a", "b", "c"}, {"d", "e", "f"}} {
				a.post(200, acquireMany, `{"names":%s,"request_id":"r",%s}`, jsonList(names), fields)
				for _, name := range names {
					b.wantFreeSoon(name)
				}
			}
		})
	}
}

func TestOverlappingSetsMakeProgress(t *testing.T) {
	for _, wait := range []int{0, 500, 60_000} {
		synctest.Test(t, func(t *testing.T) {
			d := newDaemon(t, distant(newStore()), nil)
			for range 20 {
				var granted atomic.Int32
				var wg sync.WaitGroup
				for _, first := range []string{"a", "b"} {
					wg.Go(func() {
						r := d.postAny(acquireMany, `{"names":[%q,"w","x","y","z"],"wait_ms":%d}`, first, wait)
						if r.status == 200 {
							granted.Add(1)
							time.Sleep(time.Second)
							d.postAny(releaseMany, "%s", r.ids())
						}
					})
				}
				wg.Wait()
				equal(t, "sets granted", granted.Load(), 1+int32(wait/60_000))
			}
		})
	}
}

func TestSetObeysLimitOnLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := distant(newStore())
		acquire := store.AcquireFunc
		var taken atomic.Int32
		store.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
			if strings.HasPrefix(r.Name, "shop/c") {
				taken.Add(1)
			}
			return acquire(ctx, r)
		}
		store.ReleaseFunc = func(ctx context.Context, h *driver.Hold, delay time.Duration) error {
			time.Sleep(10 * time.Millisecond) // so that a give-back makes no room for further tries
			return store.Store.Release(ctx, h, delay)
		}
		opts := tenants()
		opts.Limits = Limits{Locks: 5, Connections: 10}
		d := newDaemon(t, store, opts).as("shop")
		set := func(status int, prefix string, n int, fields string) *response {
			t.Helper()
			return d.post(status, acquireMany, `{"names":%s,"wait_ms":1000%s}`, jsonList(numberedNames(prefix, n)), fields)
		}
		set(422, "shop/a", 16, "")
		held := set(200, "shop/a", 10, "") // its later locks are nested calls
		equal(t, "acquired", set(429, "shop/b", 2, "").problem().Acquired, 0)
		set(429, "shop/c", 15, `,"within":"w"`)
		equal(t, "locks taken beyond the first ten", taken.Load(), 5)
		d.wantEach(204, releaseMany, held.ids())
		set(200, "shop/b", 15, "")
	})
}

func TestDeadlockThroughEarlierLockOfSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newReplicas(t, nil)
		held := b.post(200, "/v1/acquire", `{"name":"b"}`)
		outcomes := make(chan *response, 2)
		go func() {
			r := a.postAny(acquireMany, `{"names":["a","b"],"request_id":"s","wait_ms":60000,"holding":[]}`)
			a.postAny(releaseMany, `{"names":["a","b"],"request_id":"s"}`)
			outcomes <- r
		}()
		synctest.Wait()
		waitHolding(outcomes, []*daemon{b}, held.ID, "a", 10*time.Second)
		equal(t, "locks in the cycle", len(awaitVictim(t, outcomes, 2, detectionLimit).Cycle), 2)
	})
}
