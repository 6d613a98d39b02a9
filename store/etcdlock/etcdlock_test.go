//go:build integration

package etcdlock_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
	"go.uber.org/zap"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
	"github.com/holdfast-go/holdfast/store/etcdlock"
)

func TestConformance(t *testing.T) {
	c := start(t, 1, "--bcrypt-cost=4")
	addr, ctx := c.Nodes[0].Addr(), t.Context()
	setup := newClient(t, c)
	orPanic(setup.RoleAdd(ctx, "root"))
	addUser := func(admin *clientv3.Client, name, password string) {
		orPanic(admin.UserAdd(ctx, name, password))
		orPanic(admin.UserGrantRole(ctx, name, "root"))
	}
	addUser(setup, "root", "secret")
	orPanic(setup.AuthEnable(ctx))
	admin := orPanic(clientv3.New(clientv3.Config{
		Endpoints: []string{addr}, Username: "root", Password: "secret", Logger: zap.NewNop(),
	}))
	t.Cleanup(func() { _ = admin.Close() })

	url := "etcd://root:secret@" + addr
	drivertest.Run(t, drivertest.Server{
		URL:   url,
		Pause: c.Nodes[0].Pause,
		Restart: func() {
			if err := c.Restart(); err != nil {
				t.Error(err)
			}
		},
		Reroute: drivertest.ReplaceAddrs(url, addr),
		Crowds:  true,
		NewLogin: func() drivertest.Login {
			user, file := rand.Text(), filepath.Join(t.TempDir(), "password")
			addUser(admin, user, "old")
			must(t, os.WriteFile(file, []byte("old"), 0o600))
			return drivertest.Login{
				URL:    "etcd://" + user + "@" + addr + "?password_file=" + file,
				Rotate: func() { orPanic(admin.UserChangePassword(ctx, user, "new")) }, // also revokes the user's tokens
				Update: func() { must(t, os.WriteFile(file, []byte("new"), 0o600)) },
			}
		},
	})
}

func TestResults(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	openResults := func(t *testing.T) once.ResultStore {
		t.Helper()
		return orPanic(once.ResultsOf(t.Context(), open(t, c.URL(), nil).Store()))
	}
	oncetest.Run(t, openResults)
	storetest.WantLimitedSteps(t, openResults(t))
	t.Run("ScanOfSmallResults", func(t *testing.T) { testScanOfSmallResults(t, c) })
	t.Run("ScanOfLargeResults", func(t *testing.T) { testScanOfLargeResults(t, c) })
	t.Run("ScanWithReceiveLimit", func(t *testing.T) { testScanWithReceiveLimit(t, c) })
}

func TestDuplicateReleaseSparesNextHolder(t *testing.T) {
	t.Parallel()
	client, ctx := newClient(t, start(t, 1)), t.Context()
	a, b := newStore(t, client), newStore(t, client)
	first := orPanic(a.Acquire(ctx, newRequest("job")))
	adopted := &driver.Hold{Request: first.Request, Token: first.Token}
	must(t, renew(ctx, b, adopted, adopted.TTL))
	must(t, a.Release(ctx, first, 0))
	second := orPanic(a.Acquire(ctx, newRequest("job")))
	if err := b.Release(ctx, adopted, 0); !errors.Is(err, driver.ErrLost) {
		t.Errorf("duplicate Release = %v, want ErrLost", err)
	}
	must(t, renew(ctx, a, second, second.TTL))
}

// The delayed hold still occupies the owner's default key.
func TestReacquireDuringDelayedRelease(t *testing.T) {
	t.Parallel()
	store, ctx := newStore(t, newClient(t, start(t, 1))), t.Context()
	r := newRequest("job")
	r.Limit = driver.SharedLimit
	r.Wait = true
	first := orPanic(store.Acquire(ctx, r))
	must(t, store.Release(ctx, first, time.Hour))
	second := orPanic(store.Acquire(ctx, r))
	if retry := orPanic(store.Acquire(ctx, r)); second.Token <= first.Token || retry.Token != second.Token {
		t.Errorf("got tokens %d and %d, and %d on retry", first.Token, second.Token, retry.Token)
	}
	if err := store.Release(ctx, first, 0); !errors.Is(err, driver.ErrLost) {
		t.Errorf("Release of the first hold = %v, want ErrLost", err)
	}
	must(t, store.Release(ctx, second, 0))
	if _, err := store.Acquire(ctx, newRequest("job")); !errors.Is(err, driver.ErrHeld) {
		t.Errorf("Acquire during the delay = %v, want ErrHeld", err)
	}
}

// An operator revokes the waiter's lease and then the holder's. The holder finds out, and the waiter queues again.
func TestRevokedLeases(t *testing.T) {
	t.Parallel()
	c, ctx := start(t, 1), t.Context()
	operator := newClient(t, c)
	lease := orPanic(open(t, c.URL(), nil).Acquire(ctx, "job"))
	waiter := startWaiter(t, open(t, c.URL(), nil), "job")
	newestFirst := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortDescend)
	for _, kv := range orPanic(operator.Get(ctx, "holdfast/job\n", clientv3.WithPrefix(), newestFirst)).Kvs {
		orPanic(operator.Revoke(ctx, clientv3.LeaseID(kv.Lease)))
	}
	if err := lease.Renew(ctx); !errors.Is(err, holdfast.ErrLost) {
		t.Errorf("Renew = %v, want ErrLost", err)
	}
	must(t, <-waiter)
}

func TestCloseLeavesClientUsable(t *testing.T) {
	client, ctx := newClient(t, start(t, 1)), t.Context()
	orPanic(client.Get(ctx, "key"))
	before := runtime.NumGoroutine()
	locks := orPanic(holdfast.New(etcdlock.New(client), nil))
	lease := orPanic(locks.Acquire(ctx, "job", holdfast.Shared()))
	waiter := startWaiter(t, locks, "job")
	must(t, errors.Join(lease.Release(), <-waiter, locks.Close()))
	waitFor(t, "the store's goroutines to exit", func() bool { return runtime.NumGoroutine() <= before })
	orPanic(client.Get(ctx, "key"))
}

func TestNamespacedClient(t *testing.T) {
	t.Parallel()
	c, ctx := start(t, 1), t.Context()
	client := newClient(t, c)
	client.KV, client.Watcher = namespace.NewKV(client.KV, "app/"), namespace.NewWatcher(client.Watcher, "app/")
	locks := orPanic(holdfast.New(etcdlock.New(client), nil))
	lease := orPanic(locks.Acquire(ctx, "job", holdfast.Shared()))
	waiter := startWaiter(t, locks, "job")
	if n := orPanic(newClient(t, c).Get(ctx, "app/holdfast/job\n", clientv3.WithPrefix())).Count; n != 2 {
		t.Errorf("found %d keys in the namespace, want 2", n)
	}
	must(t, errors.Join(lease.Renew(ctx), lease.Release(), <-waiter, locks.Close()))
}

// BenchmarkRenew renews 10,000 holds per iteration.
func BenchmarkRenew(b *testing.B) {
	store := newStore(b, newClient(b, start(b, 1)))
	holds := make([]*driver.Hold, 10_000)
	var wg sync.WaitGroup
	for chunk := range slices.Chunk(holds, 100) {
		wg.Go(func() {
			for i := range chunk {
				chunk[i] = orPanic(store.Acquire(b.Context(), newRequest(rand.Text())))
			}
		})
	}
	wg.Wait()
	for b.Loop() {
		must(b, errors.Join(store.Renew(b.Context(), holds)...))
	}
}

// BenchmarkUncompactedHistory acquires and releases a lock that has been used before, without a compaction since.
func BenchmarkUncompactedHistory(b *testing.B) {
	for _, history := range []int{0, 10_000, 100_000} {
		b.Run(fmt.Sprint(history), func(b *testing.B) {
			client, ctx := newClient(b, start(b, 1)), b.Context()
			puts := make([]clientv3.Op, 100)
			for range history / len(puts) {
				for i := range puts {
					puts[i] = clientv3.OpPut("holdfast/job\n"+rand.Text(), "")
				}
				orPanic(client.Txn(ctx).Then(puts...).Commit())
			}
			orPanic(client.Delete(ctx, "holdfast/", clientv3.WithPrefix()))
			store := newStore(b, client)
			for b.Loop() {
				r := newRequest("job")
				r.Wait = true
				must(b, store.Release(ctx, orPanic(store.Acquire(ctx, r)), 0))
			}
		})
	}
}
