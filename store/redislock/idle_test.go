//go:build integration

package redislock_test

import (
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestIdleClientSendsOnlyPings(t *testing.T) {
	t.Parallel()
	server := startServer(t)
	s := mustOpen(t, server.URL())
	short := func(owner string) *driver.Request {
		r := request(owner)
		r.TTL = 2 * time.Second
		return r
	}
	storetest.AwaitGrant(t, s, short("a")) // it is left to expire
	waiter := short("b")
	waiter.Wait = true
	storetest.AwaitGrant(t, s, waiter)
	storetest.WantSilence(t, 3*time.Second, server.Commands)
}
