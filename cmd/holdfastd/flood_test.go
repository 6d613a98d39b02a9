//go:build integration

package main

import (
	"net/http"
	"testing"

	"github.com/holdfast-go/holdfast/store/daemonlock"
)

func TestAnonymousFloodLeavesRoomForOthers(t *testing.T) {
	tokens := t.TempDir() + "/tokens"
	secret := writeToken(t, tokens)
	p := startDaemon(t, "--store", "memory://", "--tokens", tokens)
	for range 10_000 {
		receive(send(t, p.Addr(), "GET // HTTP/1.1\r\nHost: localhost\r\n\r\n"))
	}
	if status := p.status("/livez"); status != http.StatusOK {
		t.Errorf("/livez has status %d", status)
	}
	client, err := daemonlock.Open(t.Context(), "holdfast://:"+secret+"@"+p.Addr(), nil)
	must(t, err)
	defer client.Close()
	lease, err := client.TryAcquire(t.Context(), "a")
	must(t, err)
	must(t, lease.Release())
}
