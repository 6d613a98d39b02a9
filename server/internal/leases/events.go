package leases

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/audit"
	"github.com/holdfast-go/holdfast/internal/deadlock"
	"github.com/holdfast-go/holdfast/internal/eventlog"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// logEntry returns a line for the event log about something that happens to the lease now. The hold time is 0 if the
// caller did not pass a full lease ID.
func (l *Lease) logEntry(kind eventlog.Kind) *eventlog.Entry {
	e := eventlog.New(kind, &l.hold.Request, l.Token())
	if kind != eventlog.Acquired && !l.origin.GrantedAt.IsZero() {
		e.Held = max(e.At.Sub(l.origin.GrantedAt), 0)
	}
	return e
}

// emitWaiting reports the start of an acquisition. Either emitGrant or emitFailure must follow.
func (m *Manager) emitWaiting(ctx context.Context, r *driver.Request) {
	m.svc.Emit(holdfast.Event{Type: holdfast.EventWaiting, Context: ctx, Name: r.Name, Label: r.Label})
}

// emitGrant reports a new lease.
func (m *Manager) emitGrant(ctx context.Context, l *Lease, waited time.Duration) {
	entry := l.logEntry(eventlog.Acquired)
	entry.Waited = waited
	m.svc.LogEvent(ctx, entry)
	m.svc.Emit(holdfast.Event{
		Type: holdfast.EventAcquired, Context: ctx, Name: l.Name(), Label: l.hold.Label, Token: l.Token(),
		Duration: waited, Class: cmp.Or(l.hold.Class, m.svc.Store.Info().Class),
	})
}

// emitFailure reports that an acquisition has failed, and records a deadlock if that was the cause.
func (m *Manager) emitFailure(
	ctx context.Context, caller *auth.Caller, r *driver.Request, waited time.Duration, err error,
) {
	if found, ok := errors.AsType[*deadlock.Error](err); ok {
		m.svc.ReportDeadlock(ctx, caller, &audit.Deadlock{Label: r.Label, Waited: waited, Cycle: found.Cycle})
	}
	m.svc.Emit(holdfast.Event{
		Type: holdfast.EventFailed, Context: ctx, Name: r.Name, Label: r.Label, Duration: waited, Err: err,
	})
}

// emitLoss reports that a lease has turned out to be lost.
func (m *Manager) emitLoss(ctx context.Context, l *Lease, err error) {
	e := l.logEntry(eventlog.Lost)
	e.Err = err
	m.emitEnd(ctx, holdfast.EventLost, e)
}

// emitEnd reports that a lease was released or lost.
func (m *Manager) emitEnd(ctx context.Context, eventType holdfast.EventType, e *eventlog.Entry) {
	m.svc.LogEvent(ctx, e)
	m.svc.Emit(holdfast.Event{
		Type: eventType, Context: ctx, Name: e.Name, Label: e.Label, Token: e.Token, Duration: e.Held, Err: e.Err,
		Class: m.svc.Store.Info().Class,
	})
}
