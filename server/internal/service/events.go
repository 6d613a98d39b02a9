package service

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/eventlog"
)

// Emit publishes an event about a lock, unless the lock is one of the library's internal ones.
func (s *Service) Emit(e holdfast.Event) {
	if !driver.IsReserved(e.Name) {
		s.publish(e)
	}
}

// LogEvent writes a line to the event log if that is turned on, unless the lock is one of the library's internal ones.
func (s *Service) LogEvent(ctx context.Context, e *eventlog.Entry) {
	if s.eventLog != nil && !driver.IsReserved(e.Name) {
		e.Write(ctx, s.eventLog)
	}
}

// forwardEvent handles the events of Service.Locks. That client sees only some of the calls to the store, so its
// view of the store's health is one more observation.
func (s *Service) forwardEvent(e holdfast.Event) {
	if e.Name == "" {
		s.RecordHealth(context.Background(), e.Err)
	} else {
		s.Emit(e)
	}
}

func (s *Service) publish(e holdfast.Event) {
	if e.Type != holdfast.EventWaiting {
		s.Events.add(e)
	}
	if s.onEvent != nil {
		s.onEvent(e)
	}
}

// retainedEvents is the minimum number of past events available to readers.
const retainedEvents = 1000

// Event is an entry in an [EventLog].
type Event struct {
	holdfast.Event
	ID   uint64 // consecutive, starting at 1
	Time time.Time
}

// EventLog is a bounded buffer of this daemon's most recent events.
type EventLog struct {
	mu     sync.Mutex
	lastID uint64
	events []Event
	added  chan struct{} // closed by the next add; nil if no reader is waiting
}

func (l *EventLog) add(e holdfast.Event) {
	e.Context = nil // do not retain the request
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastID++
	if len(l.events) == 2*retainedEvents {
		// Readers may still be using the old array.
		l.events = append(make([]Event, 0, 2*retainedEvents), l.events[retainedEvents:]...)
	}
	l.events = append(l.events, Event{Event: e, ID: l.lastID, Time: time.Now()})
	if l.added != nil {
		close(l.added)
		l.added = nil
	}
}

// After returns the retained events that follow id, and a channel that is closed when there are more. A reader that
// falls behind sees a gap in the IDs.
func (l *EventLog) After(id uint64) ([]Event, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.added == nil {
		l.added = make(chan struct{})
	}
	retained := uint64(len(l.events))
	unread := l.lastID - min(id, l.lastID)
	return l.events[retained-min(unread, retained):], l.added
}

// LastID returns the ID of the latest event, or 0 if there is none.
func (l *EventLog) LastID() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastID
}
