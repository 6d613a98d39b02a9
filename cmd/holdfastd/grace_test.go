//go:build integration

package main

import (
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
)

func TestDefaultTTLFollowsGracePeriod(t *testing.T) {
	t.Parallel()
	redis, err := redistest.Start()
	must(t, err)
	t.Cleanup(redis.Close)
	url := redis.URL() + "?grace=20s"
	startDaemon(t, "--store", url).waitForLog(" ttl=20s")
	startDaemon(t, "--store", url, "--ttl", "30s").waitForLog(" ttl=30s")
}
