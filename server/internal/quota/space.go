package quota

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/runrecord"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// maxHoldSize is about what a hold with the longest name and label takes.
const maxHoldSize = 2 << 10

// storeDefaults returns the limits that give a tenant's holds and its results an eighth of the store each, if its
// capacity is known.
func storeDefaults(space driver.Space) auth.Limits {
	l := auth.Limits{Locks: 10_000, ResultMiB: 256, Retention: 90 * 24 * time.Hour}
	if space.Capacity > 0 {
		mib := max(space.Capacity>>20, 1)
		l.Locks = min(l.Locks, mib<<20/8/max(maxHoldSize, space.MinItemSize))
		l.ResultMiB = min(l.ResultMiB, max(mib/8, 1))
	}
	return l
}

// measure updates the meter's view of the store's space. After a failure, the previous one remains.
func (m *Meter) measure(ctx context.Context) { _ = m.tryMeasure(ctx) }

// awaitMeasurement blocks until the store has responded to a measurement, or ctx is done. Until then, the limits are
// those for an unknown capacity, and a member of a cluster usually starts before it can reach a majority.
func (m *Meter) awaitMeasurement(ctx context.Context) {
	for driver.IsOutage(m.tryMeasure(ctx)) {
		if !driver.SleepJitter(ctx, measureInterval) {
			return
		}
	}
}

func (m *Meter) tryMeasure(ctx context.Context) error {
	if m.opts.Bounded == nil || !m.hasTokens {
		return nil
	}
	ctx, cancel := driver.WithRequestTimeout(ctx)
	defer cancel()
	space, err := m.opts.Bounded.Space(ctx)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	resized := space.Capacity != m.space.Capacity
	m.space = space
	if resized {
		m.applyDefaults()
	}
	return nil
}

// measureInterval is how often the meter measures the store while callers are writing what could fill it.
const measureInterval = 500 * time.Millisecond

// freeSpace returns the bytes that are left until the store refuses everyone's new records, which may be negative. It
// starts a new measurement if one is due. The caller must hold m.mu.
func (m *Meter) freeSpace() int64 {
	now := driver.Now()
	if now >= m.nextMeasurement {
		m.nextMeasurement = now.Add(measureInterval)
		m.opts.Spawn(m.measure)
	}
	return m.space.Capacity*runrecord.FillLimit("")/100 - m.space.Used
}

// resultLimit returns how many bytes the records under the caller's prefix may take once old has been replaced.
//
// The default limits of a few accounts add up to more than the store has room for. As with connections, an account
// with the default may therefore grow only while it has less than what is left.
func (m *Meter) resultLimit(caller, old string) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.account(caller)
	limit := a.limits.ResultMiB << 20
	share := limit
	isDefault := a.own.Or(m.opts.Limits).ResultMiB == 0
	if isDefault && m.space.Capacity > 0 {
		// A store that is full for other reasons should give its own error, which names the remedy.
		share = max(m.freeSpace(), m.space.Capacity/128)
	}
	// New records leave room for the results of the runs that are under way.
	if runrecord.IsRun(old) {
		return min(limit, 2*share)
	}
	return min(limit-limit/8, share)
}

// historyLifetime is how long a value may take up space after it was replaced or deleted. etcd keeps it until the
// second compaction, and the embedded store compacts every 10 seconds.
const historyLifetime = 30 * time.Second

// writeOverhead is what etcd stores for a write in addition to the name and the label or value.
const writeOverhead = 300

// A writeLog adds up the bytes that an account has written within about historyLifetime.
type writeLog struct {
	periods [6]struct{ number, bytes int64 }
}

func (w *writeLog) currentPeriod() int64 {
	return int64(driver.Now()) / (int64(historyLifetime) / int64(len(w.periods)))
}

func (w *writeLog) add(bytes int64) {
	number := w.currentPeriod()
	p := &w.periods[uint64(number)%uint64(len(w.periods))]
	if p.number != number {
		p.number = number
		p.bytes = 0
	}
	p.bytes += bytes
}

func (w *writeLog) total() int64 {
	oldest := w.currentPeriod() - int64(len(w.periods)) + 1
	var total int64
	for _, p := range w.periods {
		if p.number >= oldest {
			total += p.bytes
		}
	}
	return total
}

// A writeClass decides how much an account may have written before a write is refused, in sixteenths of the store's
// free space. The gaps let the work that is under way continue once new work is refused.
type writeClass int64

const (
	newWork   writeClass = 2 // an acquire or a new record
	runResult writeClass = 3 // the result of a run that has begun
	upkeep    writeClass = 4 // a renewal, or a write that [runrecord.Shrinks]
)

// checkHistory returns an explanation if the account has written too much to a store that keeps history. The caller
// must hold m.mu.
//
// No daemon knows what the account writes through the others, but all of them see the free space shrink. As with
// connections, a threshold that is proportional to what is left stops the largest writers first, and leaves some room
// however many accounts and daemons there are.
func (m *Meter) checkHistory(a *account, class writeClass, size int64) error {
	if !m.space.KeepsHistory {
		return nil
	}
	// Locks must keep working when results have taken all that they may.
	free := max(m.freeSpace(), m.space.Capacity/16)
	limit := free / 16 * int64(class)
	written := a.written.total() + a.writing
	if written+size <= limit {
		return nil
	}
	return fmt.Errorf("%s has written %.1f MiB through this daemon within %v, and its share of the store's free space "+
		"is %.1f MiB; slow down, use longer TTLs, or raise --quota-mib or etcd's quota",
		a.name, float64(written)/(1<<20), historyLifetime, float64(limit)/(1<<20))
}

// AdmitRenewal returns an error if the caller has written too much to the store to renew a lease.
func (m *Meter) AdmitRenewal(caller string) error { return m.admitLockWrite(caller, upkeep) }

// admitLockWrite only checks, because [meteredStore] charges for the write.
func (m *Meter) admitLockWrite(caller string, class writeClass) error {
	m.mu.Lock()
	err := m.checkHistory(m.account(caller), class, 0)
	m.mu.Unlock()
	if err != nil {
		return m.refuse(caller, writtenBytes, err)
	}
	return nil
}

// advanceLockWrites charges the account that r's label names for writing r's entry up to the given number of times.
// Call settle with the actual number.
func (m *Meter) advanceLockWrites(r *driver.Request, most int64) (settle func(actual int64)) {
	caller := m.callerOf(r.Name, r.Label)
	if caller == "" {
		return func(int64) {}
	}
	size := int64(len(r.Name) + len(r.Label) + writeOverhead)
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.account(caller)
	a.writing += most * size
	return func(actual int64) {
		m.mu.Lock()
		defer m.mu.Unlock()
		a.writing -= most * size
		if m.space.KeepsHistory {
			a.written.add(actual * size)
		}
	}
}

// turnedAway reports whether a call to the store failed because that is down or declines requests, rather than because
// the call was cut short. Such a call has hardly written anything, and is retried so often that charging for it would
// leave its caller no room to renew its locks after the outage.
func turnedAway(ctx context.Context, err error) bool {
	cutShort := ctx.Err() != nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	return errors.Is(err, driver.ErrUnavailable) && !cutShort
}

// chargeAcquire charges for the writes that r may cause, including its release. Call done with the outcome.
func (m *Meter) chargeAcquire(ctx context.Context, r *driver.Request) (done func(error)) {
	const entryAndRelease = 2
	refreshesWithin := func(d time.Duration) int64 {
		if !r.Wait {
			return 0
		}
		refreshInterval := max(r.TTL, driver.MinTTL) / 3
		return int64(min(d, historyLifetime) / refreshInterval)
	}
	start := driver.Now()
	// The driver refreshes a waiter's entry without asking, so that has to be paid for in advance.
	settle := m.advanceLockWrites(r, entryAndRelease+refreshesWithin(historyLifetime))
	return func(err error) {
		writes := refreshesWithin(driver.Now().Sub(start))
		onlyRead := !r.Wait && errors.Is(err, driver.ErrHeld)
		if !onlyRead && !turnedAway(ctx, err) {
			writes += entryAndRelease
		}
		settle(writes)
	}
}

// chargeRecordWrite charges the caller for replacing old with value, unless it has written too much.
func (m *Meter) chargeRecordWrite(caller, key, old, value string) error {
	class := newWork
	if runrecord.Shrinks(old, value) {
		class = upkeep
	} else if runrecord.IsRun(old) {
		class = runResult
	}
	if err := m.tryRecordWrite(caller, class, len(key), len(value)); err != nil {
		return m.refuse(caller, writtenBytes, fmt.Errorf("%w: %w", runrecord.ErrFull, err))
	}
	return nil
}

func (m *Meter) tryRecordWrite(caller string, class writeClass, keySize, valueSize int) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.account(caller)
	size := int64(keySize + valueSize + writeOverhead)
	if m.space.KeepsHistory {
		err := m.checkHistory(a, class, size)
		if err == nil {
			a.written.add(size)
		}
		return err
	}

	// Other stores, such as PostgreSQL, also take a while to reuse space, but say nothing about it.
	if class == upkeep || a.limits.ResultMiB == 0 {
		return nil
	}
	if valueSize <= runrecord.MaxHeaderSize {
		size = 0
	}
	limit := a.limits.ResultMiB << 20 * int64(class) / int64(newWork)
	if a.written.total()+size > limit {
		return fmt.Errorf("%s has written more than %d MiB of results within %v; slow down, or raise %s",
			caller, a.limits.ResultMiB, historyLifetime, auth.MaxResultMiB)
	}
	a.written.add(size)
	return nil
}
