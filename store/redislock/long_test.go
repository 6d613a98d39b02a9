//go:build integration && long

package redislock_test

import (
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
)

func TestLongLocksSurviveSlowReconnect(t *testing.T) {
	wantLocksSurvive(t, driver.DefaultTTL, func(relay *testserver.Relay) {
		relay.SetLatency(time.Second)
		relay.ResetOnUse()
	})
}

func TestLongLateConfirmationsKeepLocks(t *testing.T) {
	wantLocksSurvive(t, driver.DefaultTTL, func(relay *testserver.Relay) { relay.SetLatency(1650 * time.Millisecond) })
}
