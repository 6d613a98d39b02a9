//go:build integration

package leases_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/store/redislock"
)

func TestRedisRestartsEmpty(t *testing.T) {
	t.Parallel()
	redis, err := redistest.Start("--appendonly", "no")
	must(t, err)
	t.Cleanup(redis.Close)
	testRestart(t, redislock.OpenStore, redis.URL(), func() { must(t, redis.Restart()) })
}

// testRestart checks that a lease which the store loses in a restart is not granted again before its deadline, even by
// a daemon that starts afterward. It does not wait for the end of the pause, which takes over 30 seconds.
func testRestart(t *testing.T, open openFunc, url string, restart func()) {
	holder := startDaemon(t, open, url)
	lease := holder.expect(200, "/v1/acquire", `{"name":"job","ttl_ms":30000,"wait_ms":60000}`)
	restart()

	rival := startDaemon(t, open, url)
	storetest.WaitFor(t, "a pause that outlasts the lease", func() bool {
		r := rival.send(t.Context(), "/v1/acquire", `{"name":"job"}`)
		if r.status == 200 {
			t.Fatalf("two holders: the first lease is valid for another %v", time.Until(lease.deadline))
		}
		var pause struct {
			Remaining wire.Millis `json:"remaining_ms"`
		}
		must(t, json.Unmarshal([]byte(r.text), &pause))
		return pause.Remaining > 0 && pause.Remaining.Duration() >= time.Until(lease.deadline)
	})
	storetest.WaitFor(t, "the health check to explain the pause", func() bool {
		r := rival.send(t.Context(), "/healthz", "")
		return r.status == 200 && strings.Contains(r.text, "locks granted before may still be in use")
	})
	storetest.WaitFor(t, "the holder to learn of its loss", func() bool {
		return holder.send(t.Context(), "/v1/renew", fmt.Sprintf(`{"id":%q}`, lease.ID)).status == 410
	})
}
