package leases

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// maxConcurrentBatches limits the store calls that one request has in flight.
const maxConcurrentBatches = 16

// Renewal is the outcome of renewing one lease. Lease is meaningful only if Err is nil.
type Renewal struct {
	Lease *Lease
	Err   error
}

// Renew extends a lease by ttl, or by the TTL in its ID if ttl is 0. It never shortens the lease. Only an error
// matching [driver.ErrLost] means that the lease has ended.
func (m *Manager) Renew(ctx context.Context, caller *auth.Caller, id string, ttl time.Duration) (*Lease, error) {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	r := m.prepareRenewal(caller, id, ttl)
	if r.Err == nil {
		m.renewBatch(ctx, []*Renewal{r})
	}
	return r.Lease, r.Err
}

// RenewMany renews each lease by its own TTL and returns the results in order. Requests never share a batch, so one
// caller's IDs cannot affect another's renewals.
func (m *Manager) RenewMany(ctx context.Context, caller *auth.Caller, ids []string) []*Renewal {
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()

	// A batch must have a single TTL and must not contain the same hold twice.
	type group struct {
		ttl        time.Duration
		repetition int
	}
	groups, seen := map[group][]*Renewal{}, map[string]int{}
	results := make([]*Renewal, len(ids))
	for i, id := range ids {
		results[i] = m.prepareRenewal(caller, id, 0)
		if results[i].Err == nil {
			h := results[i].Lease.hold
			g := group{h.TTL, seen[h.ID()]}
			groups[g] = append(groups[g], results[i])
			seen[h.ID()]++
		}
	}

	var wg sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentBatches)
	for _, renewals := range groups {
		for batch := range slices.Chunk(renewals, max(m.svc.Store.Info().MaxRenewBatch, 1)) {
			slots <- struct{}{}
			wg.Go(func() {
				defer func() { <-slots }()
				m.renewBatch(ctx, batch)
			})
		}
	}
	wg.Wait()
	return results
}

func (m *Manager) prepareRenewal(caller *auth.Caller, id string, ttl time.Duration) *Renewal {
	l, err := m.resolve(caller, id)
	if err != nil {
		return &Renewal{Err: err}
	}
	l.hold.TTL = cmp.Or(ttl, l.hold.TTL)
	info := m.svc.Info()
	return &Renewal{l, info.CheckTTL(l.hold.TTL)}
}

func (m *Manager) renewBatch(ctx context.Context, batch []*Renewal) {
	holds := make([]*driver.Hold, len(batch))
	sent := driver.Now()
	for i, r := range batch {
		holds[i] = r.Lease.hold
		holds[i].ValidFrom = sent
	}
	errs := m.svc.Store.Renew(ctx, holds)
	m.svc.RecordHealth(ctx, errs[0])
	for i, r := range batch {
		r.Err = errs[i]
		if errors.Is(r.Err, driver.ErrLost) {
			m.emitEnd(ctx, holdfast.EventLost, r.Lease, r.Err)
		} else if r.Err == nil && driver.Now() >= r.Lease.Deadline() {
			r.Err = fmt.Errorf("%w: the renewal took longer than the TTL", driver.ErrUnavailable)
		}
	}
}
