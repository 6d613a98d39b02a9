package holdfast

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Event describes a change in the state of a lease or the store. See [Options.OnEvent].
type Event struct {
	Type     EventType
	Context  context.Context // carries the values of the acquiring context; nil for store events
	Name     string          // the lock name, without the client's prefix
	Label    string
	Token    uint64
	Duration time.Duration // time spent waiting (acquired, failed) or holding (released, lost)
	Err      error
	Class    Class // the lease's class, which differs from the store's if a fallback granted the lock
}

// EventType identifies the kind of an [Event].
type EventType string

// The event types.
const (
	EventWaiting     EventType = "waiting"     // an acquire started; EventAcquired or EventFailed follows
	EventAcquired    EventType = "acquired"    // a lease began; EventReleased or EventLost follows
	EventFailed      EventType = "failed"      // an acquire returned an error
	EventReleased    EventType = "released"    // a lease was released or detached
	EventLost        EventType = "lost"        // a lease was lost
	EventUnavailable EventType = "unavailable" // the store stopped responding
	EventAvailable   EventType = "available"   // the store recovered, or the client was closed during an outage
)

func (c *Client) emit(e Event) {
	if log := c.opts.Logger; log != nil {
		switch e.Type {
		case EventLost:
			log.Warn("lock lost", "name", e.Name, "held", e.Duration, "error", e.Err)
		case EventUnavailable:
			log.Warn("lock store unavailable", "store", c.info.Name, "error", e.Err)
		case EventAvailable:
			log.Info("lock store available again", "store", c.info.Name)
		case EventAcquired:
			if e.Class > c.info.Class {
				log.Warn("lock granted by a weaker store", "name", e.Name, "class", e.Class)
			}
		case EventReleased:
			if errors.Is(e.Err, ErrHeldTooLong) {
				log.Warn("lock held too long", "name", e.Name, "held", e.Duration)
			}
		case EventWaiting, EventFailed:
		}
	}
	if c.opts.OnEvent != nil {
		c.opts.OnEvent(e)
	}
}

// recordHealth records whether the store responded to a call, and emits an event if that is a change. A canceled
// call says nothing about the store and is ignored.
func (c *Client) recordHealth(ctx context.Context, err error) {
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
	case errors.Is(err, ErrUnavailable):
		if c.lastFailure.Swap(int64(driver.Now())) == 0 {
			c.emit(Event{Type: EventUnavailable, Err: err})
		}
	case c.lastFailure.Load() != 0 && c.lastFailure.Swap(0) != 0:
		c.emit(Event{Type: EventAvailable})
	}
}
