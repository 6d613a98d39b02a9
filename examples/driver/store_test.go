package kvlock

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
)

func TestMain(m *testing.M) {
	server := &Server{}
	drivertest.Main(m, func(string, time.Duration) (driver.Store, error) { return Open(context.Background(), server) })
}

func TestConformance(t *testing.T) { drivertest.Run(t, drivertest.Server{OneProcess: true}) }

func TestDenialIsPermanentOnlyAtOpen(t *testing.T) {
	server := &Server{}
	store, err := Open(t.Context(), server)
	if err != nil {
		t.Fatal(err)
	}
	server.RejectLogins.Store(true)
	r := &driver.Request{Name: "job", Owner: driver.NewOwner(), Limit: driver.ExclusiveLimit, TTL: driver.DefaultTTL}
	if _, err := store.Acquire(t.Context(), r); !errors.Is(err, driver.ErrDenied) || !driver.IsTemporary(err) {
		t.Errorf("Acquire = %v, want a temporary %v", err, driver.ErrDenied)
	}
	if _, err := Open(t.Context(), server); err == nil || driver.IsTemporary(err) {
		t.Errorf("Open = %v, want a permanent error", err)
	}
}
