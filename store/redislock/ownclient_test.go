//go:build integration

package redislock_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/redislock"
	"github.com/holdfast-go/holdfast/store/redislock/goredislock"
)

// onOwnClient returns a store on a rueidis client that is configured as the documentation of New says.
func onOwnClient(t *testing.T, url string, opts ...redislock.Option) driver.Store {
	t.Helper()
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress: []string{strings.TrimPrefix(url, "redis://")}, AlwaysPipelining: true, PipelineMultiplex: -1,
	})
	must(t, err)
	t.Cleanup(client.Close)
	s, err := redislock.New(client, opts...)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func TestOwnClientWaitsForReplicasUnlessAsync(t *testing.T) {
	t.Parallel()
	d := startPair(t)
	confirming := onOwnClient(t, d.url)
	async := onOwnClient(t, d.url, redislock.AsyncReplication())
	wantHandOff(t, confirming, mustAcquire(t, confirming, "a"), enqueue(t, confirming, "b"))

	d.cutReplication(t)
	r := lease("c")
	r.Name = "other"
	_, err := async.Acquire(briefly(t), r)
	wantError(t, "Acquire with AsyncReplication", err, nil)
	_, err = confirming.Acquire(briefly(t), r)
	wantError(t, "Acquire by default", err, driver.ErrPaused)
}

func TestOwnClientTakesGracePeriod(t *testing.T) {
	t.Parallel()
	url := startServer(t).URL()
	_, err := onOwnClient(t, url, redislock.Grace(10*time.Minute)).Acquire(t.Context(), lease("a"))
	wantError(t, "Acquire during the pause", err, driver.ErrPaused)
}

func TestGoRedisStoreDoesNotNeedApplicationsPool(t *testing.T) {
	t.Parallel()
	server := startServer(t, withUser("~* &* +@all")...)
	client := redis.NewClient(&redis.Options{
		Addr: server.Addr(), DB: 3, ClientName: "shop", PoolSize: 1, PoolTimeout: time.Minute,
		CredentialsProvider: func() (string, string) { return "app", "secret" },
	})
	defer client.Close()
	busy := client.Conn()
	must(t, busy.Ping(t.Context()).Err())

	s, err := goredislock.New(client)
	must(t, err)
	h := mustAcquire(t, s, "a")
	must(t, s.Renew(t.Context(), []*driver.Hold{h})[0])
	wantHandOff(t, s, h, enqueue(t, mustOpen(t, server.URL()+"/3"), "b"))

	must(t, s.Close())
	storetest.WaitFor(t, "the store's connections to close", func() bool {
		return strings.Count(mustDo(t, server, "CLIENT", "LIST"), " user=app ") == 1
	})
	must(t, busy.Ping(t.Context()).Err())
}

// The former primary is never demoted, as when only the sentinels are cut off from it.
func TestGoRedisStoreFollowsSentinel(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	former, current := startServer(t), startServer(t)
	sentinel := started[*redistest.Server](t)(redistest.StartSentinel(nil, former))
	s := mustOpen(t, goRedis+"redis+sentinel://"+sentinel.Addr()+"/"+redistest.MasterName)
	mustAcquire(t, s, "a")
	mustAcquire(t, mustOpen(t, current.URL()), "b")

	mustDo(t, sentinel, "SENTINEL", "REMOVE", redistest.MasterName)
	mustDo(t, sentinel, "SENTINEL", "MONITOR", redistest.MasterName, "127.0.0.1", strconv.Itoa(current.Port), "1")
	storetest.WaitFor(t, "the store to leave the former primary", func() bool {
		return former.Info("connected_clients") == "1" // the one that asks
	})
	storetest.WaitFor(t, "the store to reach the current primary", func() bool {
		lock := inspect(t, s)
		return len(lock.Holders) == 1 && lock.Holders[0].Owner == "b"
	})
}
