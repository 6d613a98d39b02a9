//go:build integration

package pglock

import (
	"context"

	"github.com/holdfast-go/holdfast/driver"
)

// Enqueue sends the first request of Acquire, and reports whether it was granted. Unlike a call of Acquire that is cut
// short, it leaves no request in flight.
func Enqueue(ctx context.Context, s driver.Store, r *driver.Request) (granted bool, _ error) {
	e, err := s.(*store).enqueue(ctx, r)
	return err == nil && e.granted, err
}

// Listen makes s listen for notifications, and reports whether it has begun to or never will.
func Listen(s driver.Store) bool {
	l := s.(*store).listener
	if l.store.behindPooler {
		return true
	}
	l.start()
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.connected
}
