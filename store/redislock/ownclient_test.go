//go:build integration

package redislock_test

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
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

func TestLossBlamesExhaustedPool(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	client := redis.NewClient(&redis.Options{Addr: startServer(t).Addr(), PoolSize: 1, PoolTimeout: time.Minute})
	defer client.Close()
	s, err := goredislock.New(client)
	must(t, err)
	storetest.WantLossBlamesPool(t, s, func() func() {
		conn := client.Conn()
		must(t, conn.Ping(t.Context()).Err())
		return func() { must(t, conn.Close()) }
	})
}
