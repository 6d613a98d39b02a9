package holdfast_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
)

// TestChaos runs random acquires, cancellations and outages. Conflicting leases must never be valid at the same time,
// and the store must end up empty.
func TestChaos(t *testing.T) {
	for range 10 {
		bubble(t, chaos)
	}
}

func chaos(t *testing.T, store *holdfasttest.Store) {
	type held struct {
		*holdfast.Lease
		limit int
	}
	var mu sync.Mutex
	valid := map[string][]held{}
	got := 0
	enter := func(h held) {
		mu.Lock()
		defer mu.Unlock()
		got++
		all := append(valid[h.Name()], h)
		all = slices.DeleteFunc(all, func(h held) bool { return !h.Valid() })
		valid[h.Name()] = all
		for _, o := range all {
			if o.limit > 0 && len(all) > o.limit {
				t.Errorf("%d holders of %s, want at most %d", len(all), h.Name(), o.limit)
			}
		}
	}

	var wg sync.WaitGroup
	var clients []*holdfast.Client
	for range 4 {
		c, err := holdfast.New(store, &holdfast.Options{TTL: ttl})
		if err != nil {
			t.Fatal(err)
		}
		clients = append(clients, c)
		for range 6 {
			wg.Go(func() {
				for range 20 {
					name := []string{"a", "b", "c"}[rand.IntN(3)]
					limit, opts := 1, []holdfast.AcquireOption{}
					switch rand.IntN(6) {
					case 0:
						limit, opts = -1, append(opts, holdfast.Shared())
					case 1:
						limit, opts = 3, append(opts, holdfast.Limit(3))
					}
					ctx, cancel := context.WithCancel(t.Context())
					switch rand.IntN(4) {
					case 0:
						opts = append(opts, holdfast.Wait(rand.N(3*ttl/2)))
					case 1:
						time.AfterFunc(rand.N(ttl), cancel)
					}
					if lease, err := c.Acquire(ctx, name, opts...); err == nil {
						enter(held{lease, limit})
						if inner, err := c.Acquire(lease.Context(), name, append(opts, holdfast.Reentrant())...); err == nil {
							_ = inner.Renew(ctx)
							time.AfterFunc(rand.N(ttl), func() { inner.Release() })
						}
						time.Sleep(max(0, rand.N(4*ttl)-2*ttl)) // half of them release at once
						_ = lease.Release()
					}
					cancel()
				}
			})
		}
	}
	wg.Go(func() {
		time.Sleep(rand.N(30 * ttl))
		clients[0].Close()
	})
	done := make(chan struct{})
	go func() { wg.Wait(); close(done) }()
	for down := false; ; down = !down {
		store.SetDown(down)
		select {
		case <-time.After(rand.N(3 * ttl)):
			continue
		case <-done:
		}
		break
	}
	store.SetDown(false)
	time.Sleep(3 * ttl) // anything left after this is being renewed by mistake
	for r := range store.List(context.Background(), "", false) {
		t.Errorf("left behind: %+v", r)
	}
	for _, c := range clients {
		c.Close()
	}
	if got < 100 {
		t.Errorf("only %d acquires were granted", got)
	}
}
