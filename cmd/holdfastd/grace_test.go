//go:build integration

package main

import (
	"testing"

	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
)

func TestDefaultTTLFollowsGracePeriod(t *testing.T) {
	t.Parallel()
	redis, err := redistest.Start()
	must(t, err)
	t.Cleanup(redis.Close)
	url := redis.URL() + "?grace=20s"
	startDaemon(t, "--store", url).waitForLog(" ttl=20s")
	wantStartupError(t, "grace period of 20s", "--store", url, "--listen", "127.0.0.1:0", "--ttl", "30s")
}
