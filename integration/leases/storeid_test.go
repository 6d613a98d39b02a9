//go:build integration

package leases_test

import (
	"fmt"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/redislock"
)

func startDaemon(t *testing.T, open openFunc, url string) daemon {
	t.Helper()
	store, err := open(t.Context(), url)
	must(t, err)
	s, err := server.New(store, &server.Options{TTL: ttl})
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return daemon{t, s.Handler()}
}

func (d daemon) storeID() string { return d.expect(200, "/v1/store?refresh=true", "").ID }

// awaitOneStoreID waits until the daemons agree on their store's ID, and returns it.
func awaitOneStoreID(a, b daemon) (id string) {
	a.t.Helper()
	storetest.WaitFor(a.t, "the daemons to agree on a store ID", func() bool {
		id = a.storeID()
		return id != "" && id == b.storeID()
	})
	return id
}

// testOtherStore checks that a daemon on another store is told apart from a's replicas.
func testOtherStore(a, other daemon) {
	a.t.Helper()
	lease := a.expect(200, "/v1/acquire", `{"name":"NAME/x","ttl_ms":8000,"wait_ms":60000}`)
	other.expect(200, "/v1/acquire", `{"name":"NAME/x","wait_ms":60000}`)
	other.expect(410, "/v1/renew", `{"id":%q}`, lease.ID)
	other.expect(410, "/v1/release", `{"id":%q}`, lease.ID)
	if id := other.storeID(); id == "" || id == a.storeID() {
		a.t.Errorf("store IDs are %q and %q, want two different ones", a.storeID(), id)
	}
}

func TestDaemonsOnDifferentRedisDatabases(t *testing.T) {
	url := startFixture(t, redistest.Start)
	testOtherStore(startDaemon(t, redislock.OpenStore, url+"/0"), startDaemon(t, redislock.OpenStore, url+"/1"))
}

func TestFlushedRedisGetsOneNewID(t *testing.T) {
	t.Parallel()
	redis, err := redistest.Start()
	must(t, err)
	t.Cleanup(redis.Close)
	url := redis.URL()
	open := redislock.OpenStore
	a, b := startDaemon(t, open, url), startDaemon(t, open, url)
	before := awaitOneStoreID(a, b)
	lease := a.expect(200, "/v1/acquire", `{"name":"x","wait_ms":60000}`)

	_, err = redis.Do("FLUSHALL")
	must(t, err)
	late := startDaemon(t, open, url)
	after := awaitOneStoreID(a, late)
	if after == before || b.storeID() != after {
		t.Errorf("IDs after the flush are %q and %q, want one that differs from %q", after, b.storeID(), before)
	}
	a.expect(410, "/v1/renew", `{"id":%q}`, lease.ID)
	b.expect(410, "/v1/release", `{"id":%q}`, lease.ID)
	late.expect(410, "/v1/renew", `{"id":%q}`, lease.ID) // although it never saw the old ID
}

func TestRedlock(t *testing.T) {
	t.Parallel()
	var addresses []any
	for range 3 {
		redis, err := redistest.Start()
		must(t, err)
		t.Cleanup(redis.Close)
		addresses = append(addresses, redis.Addr())
	}
	url := fmt.Sprintf("redlock://%s,%s,%s", addresses...)
	testStore(t, redislock.OpenStore, url)
	testOtherStore(startDaemon(t, redislock.OpenStore, url), startDaemon(t, redislock.OpenStore, url+"/1"))
}
