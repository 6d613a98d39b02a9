package kubelock

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// A cachedLock reads and writes one lock, and remembers the latest response so that most writes need no read. It is not
// safe for concurrent use.
type cachedLock struct {
	api      *api
	name     string
	observer *expiry.Observer
	priority priority
	record   *record // nil if unknown
}

var errContended = fmt.Errorf("%w: the Lease keeps changing", driver.ErrRefused)

// retry calls attempt, which may use v.record, until it does not conflict with another write.
func (v *cachedLock) retry(ctx context.Context, attempt func() error) error {
	const maxConflicts = 20
	for conflicts := 0; ; conflicts++ {
		if v.record == nil {
			if err := v.read(ctx); err != nil {
				return err
			}
		}
		err := attempt()
		if !errors.Is(err, errConflict) {
			return err
		}
		if conflicts == maxConflicts {
			return errContended
		}
		if !retry.SleepJitter(ctx, time.Duration(conflicts)*5*time.Millisecond) {
			return errContended
		}
	}
}

func (v *cachedLock) read(ctx context.Context) error {
	err := v.exchange(ctx, &request{verb: "get", name: leaseName(v.name)})
	if errors.Is(err, errNotFound) {
		v.record = &record{name: v.name}
		return nil
	}
	return err
}

// write applies c. It returns errConflict if one of its tests fails.
func (v *cachedLock) write(ctx context.Context, c *change) error {
	err := v.exchange(ctx, c.request())
	if errors.Is(err, errNotFound) && c.base.exists() {
		v.record = &record{name: v.name}
		return errConflict
	}
	return err
}

// exchange sends a request whose response is the lock's Lease.
func (v *cachedLock) exchange(ctx context.Context, r *request) error {
	v.record = nil
	r.priority = v.priority
	var l lease
	if err := v.api.do(ctx, r, &l); err != nil {
		return err
	}
	latest, err := parseRecord(&l)
	if err != nil {
		return err
	}
	v.record = latest
	v.observer.Observe(latest.queue.stamps())
	return nil
}

// deleteLease deletes the Lease. It returns errConflict if the Lease differs from v.record in any way.
func (v *cachedLock) deleteLease(ctx context.Context) error {
	options := map[string]version{"preconditions": v.record.version}
	v.record = nil
	r := &request{verb: "delete", name: leaseName(v.name), body: options, priority: v.priority}
	err := v.api.do(ctx, r, &struct{}{})
	if errors.Is(err, errNotFound) {
		return errConflict
	}
	return err
}

// tidy follows a removal, whose result may differ from the expected one. It deletes the Lease if it is unused, or
// corrects the holder shown in its spec. If it fails, a sweep or the next renewal does the same.
func (v *cachedLock) tidy(ctx context.Context) {
	r := v.record
	if live, _ := r.queue.partition(v.observer, v.api.clock.Now()); len(live) == 0 {
		_ = v.deleteLease(ctx)
	} else if r.queue.spec().HolderIdentity != r.spec.HolderIdentity {
		c := newChange(r)
		c.patch.test("/metadata/resourceVersion", r.ResourceVersion)
		_ = v.write(ctx, c)
	}
}

// findLive returns h's entry, or ErrLost. It removes an expired entry first, so that no other client can renew it.
func (v *cachedLock) findLive(ctx context.Context, h *driver.Hold, now *expiry.Reading) (*entry, error) {
	e := v.record.queue.find(h.Owner, h.Token)
	if e == nil {
		return nil, driver.ErrLost
	}
	if v.observer.Remaining(e.expiry, now) > 0 {
		return e, nil
	}
	c := newChange(v.record)
	c.expire(e)
	if err := v.write(ctx, c); err != nil {
		return nil, err
	}
	v.tidy(ctx)
	return nil, driver.ErrLost
}

// renew extends h. It gives up once superseded reports that a later renewal has begun, because on a slow network its
// writes would keep defeating those whose confirmations are worth more.
func (v *cachedLock) renew(ctx context.Context, h *driver.Hold, superseded func() bool) error {
	attempts := 0
	return v.retry(ctx, func() error {
		attempts++
		if attempts > 1 && superseded() {
			return errContended
		}
		now := v.api.clock.Now()
		e, err := v.findLive(ctx, h, now)
		if err != nil {
			return err
		}
		if !v.record.queue.holds(e) {
			return driver.ErrLost
		}
		c := newChange(v.record)
		c.renew(e, v.observer.Extend(e.expiry, now, h.TTL))
		return v.write(ctx, c)
	})
}

func (v *cachedLock) release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	triedDelete := false
	return v.retry(ctx, func() error {
		now := v.api.clock.Now()
		e, err := v.findLive(ctx, h, now)
		if err != nil {
			return err
		}
		c := newChange(v.record)
		switch {
		case delay > 0 && v.record.queue.holds(e):
			retired := *e
			retired.owner = driver.NewRetiredOwner()
			retired.expiry = expiry.New(now, delay)
			c.replace(e, &retired)
		case len(v.record.queue) == 1 && !triedDelete: // only once, because any other write makes it fail
			triedDelete = true
			return v.deleteLease(ctx)
		default:
			c.remove(e)
		}
		if err := v.write(ctx, c); err != nil {
			return err
		}
		v.tidy(ctx)
		return nil
	})
}
