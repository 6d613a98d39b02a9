package storetest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// WantLossBlamesPool acquires a lock and calls exhaust, which must occupy every connection of the pool that s shares
// with the application until it is undone. The lock must then be lost with an error that names the pool. It closes s.
func WantLossBlamesPool(t *testing.T, s driver.Store, exhaust func() (undo func())) {
	t.Helper()
	// The first renewal must become overdue before the lease ends, even if the machine stalls.
	locks, err := holdfast.New(s, &holdfast.Options{TTL: 9 * time.Second})
	Check(t, err)
	defer func() { _ = locks.Close() }() // the lock is lost by then
	lease, err := locks.Acquire(t.Context(), "exhausted-pool")
	Check(t, err)
	undo := exhaust()
	defer undo()
	<-lease.Context().Done()
	if cause := context.Cause(lease.Context()); !strings.Contains(cause.Error(), "the application's pool") {
		t.Errorf("the lease ended with %q, which does not name the pool", cause)
	}
}
