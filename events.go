package holdfast

import (
	"context"
	"errors"
	"time"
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
	EventDeadlock    EventType = "deadlock"    // an acquire was chosen to break a deadlock; EventFailed follows
	EventReleased    EventType = "released"    // a lease was released or detached
	EventLost        EventType = "lost"        // a lease was lost
	EventUnavailable EventType = "unavailable" // the store stopped responding or rejects the client
	EventDenied      EventType = "denied"      // during an outage, the store began to reject the credentials
	EventPaused      EventType = "paused"      // an acquire found that the store withholds grants; see ErrPaused
	EventAvailable   EventType = "available"   // the store recovered, or the client was closed during an outage
)

func (c *Client) emit(e Event) {
	if log := c.opts.Logger; log != nil {
		switch e.Type {
		case EventLost:
			log.Warn("lock lost", "name", e.Name, "held", e.Duration, "error", e.Err)
		case EventDeadlock:
			log.Warn("deadlock", "name", e.Name, "waited", e.Duration, "error", e.Err)
		case EventUnavailable:
			log.Warn("lock store unavailable", "store", c.store.Info().Name, "error", e.Err)
		case EventDenied:
			log.Error("lock store rejects this client", "store", c.store.Info().Name, "error", e.Err)
		case EventPaused:
			log.Warn("lock store withholds grants", "store", c.store.Info().Name, "error", e.Err)
		case EventAvailable:
			log.Info("lock store available again", "store", c.store.Info().Name)
		case EventAcquired:
			if e.Class > c.store.Info().Class {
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

// emitHealth reports that the store has become unusable because of err, or has recovered if err is nil.
func (c *Client) emitHealth(err error) {
	if err != nil {
		c.emit(Event{Type: EventUnavailable, Err: err})
	} else {
		c.emit(Event{Type: EventAvailable})
	}
}
