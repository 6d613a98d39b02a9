//go:build integration && long

package s3lock

import (
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver/drivertest"
)

// TestLongCrowds runs the suite's cases with long queues or many locks, and its flood without a limit.
func TestLongCrowds(t *testing.T) {
	server := conformanceServer(t)
	server.Crowds = true
	server.Capacity = 0
	server.Include = func(name string) bool {
		return strings.HasPrefix(name, "Crowd/") || strings.HasPrefix(name, "Load/") || name == manyLocks
	}
	drivertest.Run(t, server)
}
