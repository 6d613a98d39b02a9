package s3lock

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
)

// A holder is one entry in a lock's record.
type holder struct {
	Owner  string       `json:"owner"`
	Label  string       `json:"label"`
	Limit  int          `json:"limit"`
	Token  uint64       `json:"token"`
	Since  time.Time    `json:"since"`
	Expiry expiry.Stamp `json:"expiry"` // the holder's slot may have a later one
	Slot   int          `json:"slot"`   // unique among the lock's holders
}

// usesSlot reports whether h's renewals go to its slot rather than to the lock's record.
func (h *holder) usesSlot() bool {
	return h.Limit != driver.ExclusiveLimit && !driver.IsRetired(h.Owner)
}

// A lock reads and writes the objects of one lock. It is not safe for concurrent use.
//
// The lock's record lists its holders, and every grant and release is a conditional write to it. Waiters only read, so
// an exclusive holder has the record to itself and renews there. Readers and semaphore holders would have to race each
// other and every newcomer, so each renews in a separate object, its slot. Two rules keep the objects consistent:
//
//   - A renewal reads the record before it writes the slot, so it notices a release that has completed.
//   - A holder is removed as expired only after its slot has been closed with a conditional write. Either that write or
//     a concurrent renewal fails, and a closed slot accepts no more renewals with that token.
//
// Slots are reused and never deleted, because not every server can make a deletion conditional. The token in a slot
// tells whose it is.
type lock struct {
	bucket   *bucket
	name     string
	record   *object            // nil if unknown
	slots    map[uint64]*object // as last seen, by the holder's token
	observer expiry.Observer
}

func newLock(b *bucket, name string, record *object) *lock {
	return &lock{bucket: b, name: name, record: record, slots: map[uint64]*object{}}
}

// update calls attempt, which may use l.record, until its writes meet no conflict. See retryConflicts for patience.
func (l *lock) update(ctx context.Context, patience time.Duration, attempt func() error) error {
	return retryConflicts(ctx, patience, func() error {
		if err := l.read(ctx); err != nil {
			return err
		}
		err := attempt()
		if errors.Is(err, errConflict) {
			l.record = nil
		}
		return err
	})
}

// read reads the record unless it is known.
func (l *lock) read(ctx context.Context) error {
	if l.record != nil {
		return nil
	}
	record, err := l.bucket.get(ctx, l.bucket.key(locksDir, l.name), wholeObject)
	if err != nil {
		return err
	}
	l.record = record
	l.observe()
	return nil
}

// write replaces the record's holders, provided that it has not changed.
func (l *lock) write(ctx context.Context, holders []*holder) error {
	next := document{Token: l.record.Token}
	for _, h := range holders {
		next.Name = l.name // a record without holders stays vacant
		next.Token = max(next.Token, h.Token)
		next.Holders = append(next.Holders, h)
	}
	record, err := l.bucket.replace(ctx, l.record, next, "")
	if err != nil {
		return err
	}
	l.record = record
	return nil
}

// readSlots reads the slots of those holders that use one.
func (l *lock) readSlots(ctx context.Context, holders ...*holder) error {
	var tokens []uint64
	var keys []string
	for _, h := range holders {
		if h.usesSlot() {
			tokens = append(tokens, h.Token)
			keys = append(keys, l.bucket.key(slotsDir, l.name)+"."+strconv.Itoa(h.Slot))
		}
	}
	slots, err := l.bucket.getAll(ctx, keys, wholeObject)
	if err != nil {
		return err
	}
	for i, token := range tokens {
		l.slots[token] = slots[i]
	}
	l.observe()
	return nil
}

// writeSlot replaces the expiry in h's slot, provided that it has not changed since readSlots.
func (l *lock) writeSlot(ctx context.Context, h *holder, stamp expiry.Stamp) error {
	slot, err := l.bucket.replace(ctx, l.slots[h.Token], document{Token: h.Token, Expiry: stamp}, "")
	if err != nil {
		return err
	}
	l.slots[h.Token] = slot
	return nil
}

// closed is the expiry in a slot whose holder has expired. It lies in the distant past.
var closed expiry.Stamp

// expiry returns the latest expiry of h that l has seen.
func (l *lock) expiry(h *holder) expiry.Stamp {
	slot := l.slots[h.Token]
	if !h.usesSlot() || slot == nil || slot.Token != h.Token {
		return h.Expiry
	}
	return slot.Expiry
}

// canRenewInSlot reports whether h's slot, as of readSlots, is neither closed nor taken over by a later holder.
func (l *lock) canRenewInSlot(h *holder) bool {
	return l.slots[h.Token].Token <= h.Token && l.expiry(h) != closed
}

// observe starts timing the expiries that are new, and forgets the holders that have left.
func (l *lock) observe() {
	var stamps []expiry.Stamp
	slots := map[uint64]*object{}
	for _, h := range l.record.Holders {
		stamps = append(stamps, l.expiry(h))
		slots[h.Token] = l.slots[h.Token]
	}
	l.slots = slots
	l.observer.Observe(stamps)
}

// lapsed reports whether the latest expiry of h that l has seen is over.
func (l *lock) lapsed(h *holder) bool {
	return l.observer.Remaining(l.expiry(h), l.bucket.clock.Now()) <= 0
}

// expire returns those of the given holders that have expired and may be left out of the next write.
func (l *lock) expire(ctx context.Context, holders ...*holder) (expired []*holder, _ error) {
	if err := l.readSlots(ctx, holders...); err != nil {
		return nil, err
	}
	for _, h := range holders {
		if !l.lapsed(h) {
			continue
		}
		if h.usesSlot() && l.canRenewInSlot(h) {
			if err := l.writeSlot(ctx, h, closed); err != nil {
				return nil, err
			}
		}
		expired = append(expired, h)
	}
	return expired, nil
}

// without returns a copy of holders that lacks the others.
func without(holders []*holder, others ...*holder) []*holder {
	return slices.DeleteFunc(slices.Clone(holders), func(h *holder) bool { return slices.Contains(others, h) })
}

// find returns the owner's entry, or nil. A nonzero token must match too.
func (l *lock) find(owner string, token uint64) *holder {
	for _, h := range l.record.Holders {
		if h.Owner == owner && (token == 0 || token == h.Token) {
			return h
		}
	}
	return nil
}

// checkLive returns ErrLost if h is nil or has expired. It removes an expired entry first, so that no other client can
// renew it.
func (l *lock) checkLive(ctx context.Context, h *holder) error {
	if h == nil {
		return driver.ErrLost
	}
	if !l.lapsed(h) {
		return nil
	}
	expired, err := l.expire(ctx, h)
	if err != nil || len(expired) == 0 {
		return err
	}
	if err := l.write(ctx, without(l.record.Holders, h)); err != nil {
		return err
	}
	return driver.ErrLost
}

// acquire makes one attempt.
func (l *lock) acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if own := l.find(r.Owner, 0); own != nil {
		h, err := l.reacquire(ctx, r, own)
		if !errors.Is(err, driver.ErrLost) {
			return h, err
		}
	}
	remaining, err := l.makeRoom(ctx, r.Limit)
	if err != nil {
		return nil, err
	}

	var holders []*holder
	usedSlots := map[int]bool{}
	for _, h := range remaining {
		updated := *h
		updated.Expiry = l.expiry(h) // saves the next contender from reading the slot
		holders = append(holders, &updated)
		usedSlots[h.Slot] = true
	}
	now := l.bucket.clock.Now()
	h := &holder{Owner: r.Owner, Label: r.Label, Limit: r.Limit, Since: now.Server().UTC(), Expiry: expiry.New(now, r.TTL)}
	// The time keeps tokens increasing after the record has been deleted, or restored from an earlier version.
	h.Token = max(l.record.Token+1, uint64(h.Since.UnixMicro()))
	for usedSlots[h.Slot] {
		h.Slot++
	}
	if err := l.write(ctx, append(holders, h)); err != nil {
		return nil, err
	}
	return &driver.Hold{Request: *r, Token: h.Token, ValidFrom: now.Instant}, nil
}

// reacquire extends and returns the hold that an earlier call has obtained for the same owner.
func (l *lock) reacquire(ctx context.Context, r *driver.Request, own *holder) (*driver.Hold, error) {
	if own.Limit != r.Limit {
		if err := l.checkLive(ctx, own); err != nil {
			return nil, err
		}
		return nil, driver.ErrLimitChanged
	}
	h := &driver.Hold{Request: *r, Token: own.Token, ValidFrom: driver.Now()}
	if err := l.renew(ctx, h); err != nil {
		return nil, err
	}
	return h, nil
}

// makeRoom returns the record's holders without some that have expired, or ErrHeld if those that remain would not
// admit a newcomer with the given limit.
//
// It reads no more slots than the answer needs, except that it always examines one batch of lapsed holders. Otherwise
// crashed readers would accumulate in a lock that no writer asks for.
func (l *lock) makeRoom(ctx context.Context, limit int) ([]*holder, error) {
	remaining := l.record.Holders
	var live, lapsed []*holder
	for _, h := range remaining {
		if l.lapsed(h) {
			lapsed = append(lapsed, h)
		} else {
			live = append(live, h)
		}
	}
	slices.SortFunc(lapsed, func(a, b *holder) int { return l.expiry(a).Start().Compare(l.expiry(b).Start()) })
	for batch := range slices.Chunk(lapsed, parallelReads) {
		if !admits(live, limit) {
			break
		}
		expired, err := l.expire(ctx, batch...)
		if err != nil {
			return nil, err
		}
		live = append(live, without(batch, expired...)...)
		remaining = without(remaining, expired...)
		if admits(remaining, limit) {
			break
		}
	}
	if !admits(remaining, limit) {
		return nil, driver.HeldError(live[0].Label)
	}
	return remaining, nil
}

// admits reports whether a newcomer with the given limit may join the holders.
func admits(holders []*holder, limit int) bool {
	joined := append(slices.Clip(holders), &holder{Limit: limit})
	return driver.CountHolders(joined, func(h *holder) int { return h.Limit }) == len(joined)
}

func (l *lock) renew(ctx context.Context, hold *driver.Hold) error {
	h := l.find(hold.Owner, hold.Token)
	if h == nil {
		return driver.ErrLost
	}
	if err := l.readSlots(ctx, h); err != nil {
		return err
	}
	if err := l.checkLive(ctx, h); err != nil {
		return err
	}
	if h.usesSlot() && !l.canRenewInSlot(h) {
		return driver.ErrLost // h has left the record since that was read
	}
	renewed := *h
	renewed.Expiry = l.observer.Extend(l.expiry(h), l.bucket.clock.Now(), hold.TTL)
	if h.usesSlot() {
		return l.writeSlot(ctx, h, renewed.Expiry)
	}
	return l.write(ctx, append(without(l.record.Holders, h), &renewed))
}

func (l *lock) release(ctx context.Context, hold *driver.Hold, delay time.Duration) error {
	h := l.find(hold.Owner, hold.Token)
	if err := l.checkLive(ctx, h); err != nil {
		return err
	}
	holders := without(l.record.Holders, h)
	if delay > 0 {
		retired := *h
		retired.Owner = driver.NewRetiredOwner()
		retired.Expiry = expiry.New(l.bucket.clock.Now(), delay)
		holders = append(holders, &retired)
	}
	return l.write(ctx, holders)
}

// describe lists the holders that have not expired. If all have, it vacates the record, which would otherwise cost
// every later listing a read.
func (l *lock) describe(ctx context.Context) (driver.LockInfo, error) {
	info := driver.LockInfo{Name: l.name}
	if err := l.read(ctx); err != nil {
		return info, err
	}
	holders := l.record.Holders
	if err := l.readSlots(ctx, holders...); err != nil {
		return info, err
	}
	now := l.bucket.clock.Now()
	for _, h := range holders {
		stamp := l.expiry(h)
		if remaining := stamp.Remaining(now); remaining > 0 {
			info.Holders = append(info.Holders, driver.Contender{
				Label: h.Label, Owner: h.Owner, Limit: h.Limit, Token: h.Token,
				Age: max(now.Server().Sub(h.Since), 0), ExpiresIn: min(remaining, stamp.Duration()), TTL: stamp.TTL(),
			})
		}
	}
	if len(info.Holders) == 0 && len(holders) > 0 {
		if expired, err := l.expire(ctx, holders...); err == nil {
			_ = l.write(ctx, without(holders, expired...)) // the next listing tries again
		}
	}
	return info, nil
}
