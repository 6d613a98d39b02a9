package quota

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// A queue entry can outlive the request that wrote it, so the limit on waits does not bound the entries in the store.

func queueKey(name, owner string) uint64 { return hash(name + "\x00" + owner) }

// newQueueLedger returns a ledger for the account's queue entries.
func (m *Meter) newQueueLedger(a *account) *ledger {
	scan := func(ctx context.Context, found func(uint64, item)) error {
		for info, err := range m.listLocks(ctx, a) {
			if err != nil {
				return err
			}
			for _, c := range info.Waiters {
				if m.callerOf(info.Name, c.Label) == a.name {
					found(queueKey(info.Name, c.Owner), newContenderItem(&c))
				}
			}
		}
		return nil
	}
	// Entries expire within seconds, so those from before a restart are not worth delaying the first wait.
	return &ledger{spawn: m.opts.Spawn, scan: scan, entries: map[uint64]entry{}, ready: true}
}

// Enqueue reserves room for the queue entry of a request that may wait. It blocks and is freed like [Meter.Hold].
func (m *Meter) Enqueue(ctx context.Context, caller *auth.Caller, r *driver.Request) (free func(), err error) {
	a, limits := m.lookUp(caller.Name)
	if limits.Locks == 0 {
		return func() {}, nil
	}
	limit := limits.Locks + limits.Waits
	free, ok := a.queued.reserve(ctx, queueKey(r.Name, r.Owner), 1, func() int64 { return limit })
	if !ok {
		return nil, m.refuse(a.name, waits, fmt.Errorf("%s already has %d queue entries in the store; release each "+
			"request_id that you give up on, or raise %s", a.name, limit, auth.MaxWaits))
	}
	return free, nil
}

// recordQueueEntry records whether a call to Acquire that ended with err may have left an entry in the queue.
func (s *meteredStore) recordQueueEntry(ctx context.Context, r *driver.Request, err error) {
	switch {
	case err == nil, !r.Wait && errors.Is(err, driver.ErrHeld):
		s.setQueueEntry(r, item{})
	case r.Wait && driver.IsTemporary(err) && !turnedAway(ctx, err):
		s.setQueueEntry(r, item{size: 1, expiry: driver.Now().Add(r.TTL)})
	}
}

func (s *meteredStore) setQueueEntry(r *driver.Request, i item) {
	caller := s.meter.callerOf(r.Name, r.Label)
	if caller == "" {
		return
	}
	a, limits := s.meter.lookUp(caller)
	if limits.Locks > 0 {
		a.queued.set(queueKey(r.Name, r.Owner), i)
	}
}
