package mysqllock

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// A leaseStore implements mode=lease. It keeps no state about holds, so any client can renew or release them.
//
// Entries are only ever appended to a queue, which means that a holder remains one for as long as its entry exists.
// A waiter can therefore learn of its grant by reading, without a write.
type leaseStore struct {
	*database
	tableName string
	sweeping  sync.Mutex // held while a background sweep runs
}

func newLeaseStore(ctx context.Context, d *database) (driver.Store, error) {
	d.schema = leaseSchema
	d.info = driver.Info{
		Name: "mysql", Class: driver.ClassC, MinTTL: time.Second, MaxRenewBatch: 500,
		Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
	}
	if err := d.checkServer(ctx, "holdfast_locks"); err != nil {
		return nil, err
	}
	// The name is qualified because an application that shares the pool may run USE on its connections.
	return &leaseStore{database: d, tableName: "`" + strings.ReplaceAll(d.name, "`", "``") + "`.holdfast_locks"}, nil
}

func (s *leaseStore) withTable(ctx context.Context, op func(context.Context, table) error) error {
	return s.do(ctx, func(ctx context.Context, conn *sql.Conn) error { return op(ctx, table{conn, s.tableName}) })
}

// cancelGrace is how long a canceled Acquire lets an attempt in flight finish. Interrupting a statement closes its
// connection, and allows the caller's Release to overtake it.
const cancelGrace = 100 * time.Millisecond

// Acquire implements [driver.Store].
func (s *leaseStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if err := cmp.Or(s.info.Check(r), classify(ctx.Err())); err != nil {
		return nil, err
	}
	attemptCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(cancelGrace, cancel) })()

	s.maybeSweep(r.Name)
	a := &acquisition{request: r}
	for {
		sent := driver.Now()
		err := s.withTable(attemptCtx, a.attempt)
		switch {
		case err == nil:
			return a.hold, nil
		case a.held != nil && ctx.Err() != nil:
			return nil, a.held
		case !r.Wait || !errors.Is(err, driver.ErrHeld):
			return nil, err
		}
		if sleep := a.pollInterval - driver.Now().Sub(sent); sleep > 0 && !driver.SleepJitter(ctx, sleep) {
			return nil, err
		}
	}
}

// Renew implements [driver.Store]. It normally takes one read and one write for the whole batch.
func (s *leaseStore) Renew(ctx context.Context, holds []*driver.Hold) []error {
	if err := s.info.CheckTTL(holds[0].TTL); err != nil {
		return slices.Repeat([]error{err}, len(holds))
	}
	r := &renewal{holds: holds, ttl: micros(holds[0].TTL), results: map[*driver.Hold]error{}}
	err := s.withTable(ctx, r.run)
	errs := make([]error, len(holds))
	for i, h := range holds {
		var settled bool
		if errs[i], settled = r.results[h]; !settled {
			errs[i] = err
		}
	}
	return errs
}

// Release implements [driver.Store].
func (s *leaseStore) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	return s.withTable(ctx, func(ctx context.Context, t table) error {
		for {
			if delay <= 0 {
				if left, err := t.leave(ctx, h); left || err != nil {
					return err
				}
			}
			// After a write that changed nothing, the read distinguishes a lost hold from a read-only server.
			q, err := t.read(ctx, h.Name)
			if err != nil {
				return err
			}
			i := q.find(h.Owner, h.Token)
			if i < 0 {
				return driver.ErrLost
			}
			if delay <= 0 || !q.isHolder(i) {
				delay = 0
				continue
			}
			retired := q.entries[i]
			retired.owner = driver.NewRetiredOwner()
			retired.expiry = q.now + micros(delay)
			if swapped, err := t.swap(ctx, map[string][]edit{h.Name: {{q.entries[i], retired}}}); swapped || err != nil {
				return err
			}
		}
	})
}

// Break implements [driver.Store].
func (s *leaseStore) Break(ctx context.Context, r *driver.BreakRequest) error {
	return s.Release(ctx, r.Hold(), 0)
}

// List implements [driver.Store].
func (s *leaseStore) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		from, to := prefix, prefix+"\xff" // UTF-8 never contains this byte
		if exact {
			to = prefix + "\x00"
		}
		for {
			var page []*queue
			err := s.withTable(ctx, func(ctx context.Context, t table) (err error) {
				page, err = t.scan(ctx,
					fmt.Sprintf("name >= %s AND name < %s ORDER BY name LIMIT %d", literal(from), literal(to), pageSize))
				return err
			})
			if err != nil {
				yield(driver.LockInfo{Name: prefix}, err)
				return
			}
			for _, q := range page {
				if info := q.lockInfo(); len(info.Holders) > 0 && !yield(info, nil) {
					return
				}
				from = q.name + "\x00"
			}
			if len(page) < pageSize {
				return
			}
		}
	}
}

// acquiresPerSweep is smaller than pageSize, so that sweeps can delete rows faster than acquires create them.
const acquiresPerSweep = 100

// maybeSweep occasionally deletes old rows in the background. The choice is random so that short-lived clients do
// their share. It also evicts the expired entries of the named lock, because shared holders that never have to wait
// would not notice them.
func (s *leaseStore) maybeSweep(name string) {
	if rand.N(acquiresPerSweep) != 0 || !s.sweeping.TryLock() {
		return
	}
	go func() {
		defer s.sweeping.Unlock()
		// A later sweep makes up for a failed one.
		_ = s.withTable(context.Background(), func(ctx context.Context, t table) error {
			q, err := t.read(ctx, name)
			if err != nil {
				return err
			}
			if _, err := t.evict(ctx, q); err != nil {
				return err
			}
			return t.sweep(ctx)
		})
	}()
}

// Close implements [driver.Store]. It lets a running sweep finish.
func (s *leaseStore) Close() error {
	s.sweeping.Lock()
	defer s.sweeping.Unlock()
	return s.database.Close()
}
