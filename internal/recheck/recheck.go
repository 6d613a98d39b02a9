// Package recheck lets a long-running program keep a store's [driver.Info] true while the server's settings change.
package recheck

import (
	"context"

	"github.com/holdfast-go/holdfast/driver"
)

// A Store examines settings that can change while it is open, or wraps a store that does.
type Store interface {
	// Recheck examines the settings again, and updates the class, the warnings, Lowered, Lossless and Volatile in the
	// store's Info. It blocks for a few requests. After an error, the Info may be out of date.
	Recheck(ctx context.Context) error
}

// Settings calls Recheck if s is a [Store], and otherwise does nothing.
func Settings(ctx context.Context, s driver.Store) error {
	if store, ok := s.(Store); ok {
		return store.Recheck(ctx)
	}
	return nil
}
