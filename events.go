package holdfast

import (
	"context"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Event is something that happened to a client.
type Event struct {
	Type     EventType
	Context  context.Context // has the values of the acquire's, for traces; nil with (un)available
	Name     string          // of the lock, without the client's prefix
	Label    string
	Token    uint64
	Duration time.Duration // how long it was waited for (acquired, failed) or held (released, lost)
	Err      error
	Class    driver.Class // of the lease: weaker than the store's where another store had to do
}

// EventType says what happened.
type EventType string

// The types of events.
const (
	EventWaiting     EventType = "waiting" // an acquire began; acquired or failed comes next
	EventAcquired    EventType = "acquired"
	EventFailed      EventType = "failed" // an acquire ended without the lock
	EventReleased    EventType = "released"
	EventLost        EventType = "lost"
	EventUnavailable EventType = "unavailable" // the store stopped answering
	EventAvailable   EventType = "available"   // it answers again, or the client was closed
)
