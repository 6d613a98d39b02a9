package testserver_test

import (
	"testing"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// No port may be 10,000 above another, because Redis Cluster uses that one for its bus.
func TestFreePorts(t *testing.T) {
	seen := map[int]bool{}
	for range 12_000 {
		seen[testserver.FreePort()] = true
	}
	for port := range seen {
		if port == 0 || seen[port+10_000] {
			t.Errorf("FreePort returned both %d and %d", port, port+10_000)
			return
		}
	}
}
