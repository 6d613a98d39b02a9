//go:build integration

package memcachelock_test

import (
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/memcachedtest"
	"github.com/holdfast-go/holdfast/store/memcachelock"
)

func startEvicting(t *testing.T, args ...string) *memcachedtest.Server {
	t.Helper()
	s, err := memcachedtest.StartEvicting(args...)
	storetest.Must(t, err)
	t.Cleanup(s.Close)
	return s
}

func onOwnClient(t *testing.T, addr string, opts ...memcachelock.Option) driver.Store {
	t.Helper()
	servers := new(memcache.ServerList)
	storetest.Must(t, servers.SetServers(addr))
	store, err := memcachelock.New(memcache.NewFromSelector(servers), servers, opts...)
	storetest.Must(t, err)
	t.Cleanup(func() { _ = store.Close() })
	return store
}

func TestEvictingServerIsRefused(t *testing.T) {
	t.Parallel()
	s := startEvicting(t)
	url := "memcached://" + s.Addr()
	for _, query := range []string{"", "?grace=0", "?accept=lost-results"} {
		_, err := memcachelock.OpenStore(t.Context(), url+query)
		storetest.WantErrorText(t, err, driver.ErrUnsafe, "-M")
	}
	storetest.WantRefusedCrowd(t, onOwnClient(t, s.Addr()), driver.ErrUnsafe)
	storetest.WantRefusedCrowd(t, onOwnClient(t, s.Addr(), memcachelock.Grace(0)), driver.ErrUnsafe)

	storetest.WantNoPause(t, open(t, url+"?grace=0&accept=lost-locks").Store())
	storetest.WantNoPause(t, onOwnClient(t, s.Addr(), memcachelock.Grace(0), memcachelock.AcceptLostLocks()))

	examined, err := memcachelock.OpenStore(
		callinfo.WithOpenOptions(t.Context(), callinfo.OpenOptions{AllowUnsafe: true}), url)
	storetest.Must(t, err)
	defer examined.Close()
	info := examined.Info()
	storetest.WantErrorText(t, info.Refusal(), driver.ErrUnsafe, "-M")
}

func TestFullServerKeepsLocksWithoutEviction(t *testing.T) {
	t.Parallel()
	s := start(t, "-m", "2")
	holder, rival := open(t, s.URL()).Store(), open(t, s.URL()).Store()
	h := storetest.Acquire(t, holder, storetest.Request("job", time.Hour))
	storetest.Must(t, fill(s))
	if _, err := rival.Acquire(t.Context(), storetest.Request("job", time.Hour)); err == nil {
		t.Fatal("the lock has two holders")
	}
	for lock, err := range rival.List(t.Context(), "job", true) {
		if err == nil && len(lock.Holders) == 1 && lock.Holders[0].Owner == h.Owner {
			return
		}
	}
	t.Error("the lock was evicted")
}

func TestLongLockThatNothingRenewsIsRefused(t *testing.T) {
	t.Parallel()
	info := open(t, "memcached://"+start(t).Addr()).Info()
	storetest.WantErrorText(t, info.CheckUnrenewed(10*time.Minute), driver.ErrUnsafe, "embedded store")
}
