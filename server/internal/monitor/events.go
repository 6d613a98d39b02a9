package monitor

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/audit"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

const (
	eventBatchDelay = 50 * time.Millisecond // avoids a wakeup per event
	maxBreakAge     = 24 * time.Hour        // older audit records are ignored
)

// followEvents records the holds that end through this daemon. Under heavy load it may miss some.
func (m *Monitor) followEvents(ctx context.Context) {
	var lastID uint64
	for {
		events, added := m.svc.Events.After(lastID)
		for i := range events {
			e := &events[i]
			lastID = e.ID
			if e.Token != 0 && (e.Type == holdfast.EventReleased || e.Type == holdfast.EventLost) {
				m.recordEvent(e)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-added:
			driver.SleepJitter(ctx, eventBatchDelay)
		}
	}
}

// listedHolder returns the matching holder in the latest snapshot of a lock, or nil. The caller must hold m.mu.
func (m *Monitor) listedHolder(name string, match *Contender) *Contender {
	if l := m.locks[name]; l != nil {
		return match.findIn(l.Holders)
	}
	return nil
}

// recordEvent records a release or a loss.
func (m *Monitor) recordEvent(e *service.Event) {
	m.mu.Lock()
	defer m.mu.Unlock()
	end := &Event{Kind: EventCompleted, At: e.Time, Since: e.Time, Name: e.Name, Label: e.Label, Token: e.Token}
	if holder := m.listedHolder(e.Name, &Contender{Token: e.Token}); holder != nil && holder.Token == e.Token {
		end = endOf(e.Name, holder, EventCompleted, e.Time)
	}
	switch h := m.recorder.history(e.Name); {
	case e.Type == holdfast.EventReleased:
		if e.Duration > 0 { // not every lease ID carries the grant time
			end.Since, end.Duration = e.Time.Add(-e.Duration), e.Duration
		}
		m.recorder.recordEnd(end, true)
	case SameGrant(e.Token, h.LastBreak.Token):
		if h.LastBreak.NoticedAt.IsZero() {
			h.LastBreak.NoticedAt = e.Time
		}
	case !slices.ContainsFunc(h.Events, isLossOf(e.Name, e.Token)):
		// The event's duration is not a hold time: a caller may try to renew long after its lease has expired.
		end.Kind = EventLost
		m.recorder.recordEnd(end, true)
	}
}

// isLossOf returns a predicate that matches the EventLost of a hold.
func isLossOf(name string, token uint64) func(Event) bool {
	return func(e Event) bool {
		return e.Kind == EventLost && e.Name == name && token != 0 && SameGrant(e.Token, token)
	}
}

// followAuditLog records forced releases made through other daemons. It reads only while the console is in use.
func (m *Monitor) followAuditLog(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.wakeAudit:
		}
		start := driver.Now()
		records, err := m.svc.AuditLog(auth.Local)
		for i := range slices.Backward(records) {
			m.RecordBreak(&records[i])
		}
		driver.SleepJitter(ctx, 2*service.PauseAfter(start, err, activePauseFactor))
	}
}

// A breakKey identifies an audit record.
type breakKey struct {
	unixNano    int64
	name, owner string
}

// RecordBreak adds a forced release to the history. It ignores records that are repeated, unconfirmed or too old.
func (m *Monitor) RecordBreak(record *audit.Record) {
	if record.Action != "" {
		return // a deletion of results affects no lock
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r, key := m.recorder, breakKey{record.Time.UnixNano(), record.Name, record.Owner}
	cutoff := later(m.status.StartedAt, time.Now().Add(-maxBreakAge))
	if r.breaks[key] || record.Unconfirmed || record.Time.Before(cutoff) {
		return
	}
	maps.DeleteFunc(r.breaks, func(k breakKey, _ bool) bool { return k.unixNano < cutoff.UnixNano() })
	r.breaks[key] = true

	b := Break{Finished: driver.IsRetired(record.Owner), Event: Event{
		Kind: EventBroken, At: record.Time, Name: record.Name, Label: record.Label, Token: record.Token,
		Caller: record.Caller, Reason: record.Reason,
	}}
	holder := m.listedHolder(record.Name, &Contender{Owner: record.Owner, Token: record.Token})
	if holder != nil && !b.Finished {
		if holder.TTL > 0 {
			b.Deadline = later(holder.Expiry, b.At.Add(holder.TTL)) // it may have renewed since the snapshot
		}
		if holder.Token != 0 { // otherwise the next poll would count the hold again
			ended, _ := r.countHold(endOf(b.Name, holder, EventBroken, b.At))
			ended.explained = true
		}
	}
	// The holder's rejected renewal may have been recorded before its cause was known.
	h, isLoss := r.history(b.Name), isLossOf(b.Name, b.Token)
	h.Events, r.losses = slices.DeleteFunc(h.Events, isLoss), slices.DeleteFunc(r.losses, isLoss)
	if wasHolder := holder != nil || b.Token != 0; !wasHolder {
		h.addEvent(&b.Event)
		return
	}
	r.addEvent(&b.Event)
	if !b.At.Before(h.LastBreak.At) {
		h.LastBreak = b
	}
}
