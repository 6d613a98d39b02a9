package helper

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/once"
)

// startOperation starts a call that holds no lock.
func (c *client) startOperation(r *request) {
	if c.settings.Fake && (r.Op == "hold" || r.Op == "lose" || r.Op == "reset") {
		c.answer(r) // a test expects its next call to see the effect, and the fake store does not block
		return
	}
	c.session.busy.Go(func() { c.answer(r) })
}

func (c *client) answer(r *request) {
	ctx, cancel := context.WithCancelCause(c.session.ctx)
	defer cancel(nil)
	if c.hasTimeout(r) {
		c.startTimeout(ctx, r, cancel)
	}
	var done event
	b, err := c.open(ctx)
	if err == nil {
		err = c.perform(ctx, b, r, &done)
	}
	if ctx.Err() != nil && holdfast.IsOutage(err) {
		err = context.Cause(ctx) // Go's client reports any request that is canceled as an outage
	}
	c.noteOutcome(err)
	c.sendDone(r.ID, done, err)
}

// perform puts the result of r in done.
func (c *client) perform(ctx context.Context, b *backend, r *request, done *event) (err error) {
	locks := b.locks
	switch {
	case r.Op == "detach":
		lease := c.session.leaseOf(r.Lease)
		if lease == nil {
			return holdfast.ErrReleased
		}
		done.Handle, err = lease.Detach(ctx)
	case r.Op == "renew":
		err = c.renew(ctx, b, r)
	case r.Op == "info":
		err = ping(ctx, locks)
		info := locks.Info() // only an open store knows its range
		minTTL, _ := info.TTLRange()
		done.MinTTL = wire.ToMillis(minTTL)
		done.Detach = info.Detach
	case r.Op == "inspect":
		var info holdfast.LockInfo
		info, err = locks.Inspect(ctx, r.Name)
		lock := wire.NewLock(&info)
		done.Holders, done.Waiters, done.Paused = lock.Holders, lock.Waiters, lock.Paused
	case r.Op == "list_locks":
		err = c.listLocks(ctx, b, r, done)
	case r.Op == "list_jobs":
		err = c.listJobs(ctx, b, r, done)
	case r.Op == "break", r.Op == "lose" && c.settings.Fake:
		done.Removed, err = forceRelease(ctx, locks, r)
	case r.Op == "hold" && c.settings.Fake:
		err = c.hold(ctx, locks, r.Name)
	case r.Op == "reset" && c.settings.Fake:
		err = c.reset(ctx, locks)
	case r.Op == "forget":
		runner := &once.Runner{Locks: locks}
		_, err = runner.Forget(ctx, r.Name)
	default:
		err = fmt.Errorf("unknown operation %q; %s", r.Op, mismatchRemedy)
	}
	return err
}

// pingLock is the lock that ping takes. All processes share it, because Hazelcast keeps something for each name.
var pingLock = format.AuxLockName("ping", "")

// ping checks that the store responds, by looking up a lock or, if the store has no lookups, by taking one. A daemon
// whose access token is for other names refuses that, which is a response too.
func ping(ctx context.Context, locks *holdfast.Client) error {
	_, err := locks.Inspect(ctx, "ping")
	if errors.Is(err, holdfast.ErrUnsupported) {
		err = locks.Do(ctx, pingLock, func(context.Context) error { return nil }, holdfast.Wait(0))
	}
	if errors.Is(err, holdfast.ErrHeld) {
		return nil
	}
	if problem, ok := errors.AsType[*wire.Problem](err); ok && problem.Status == http.StatusForbidden {
		return nil
	}
	if lockErr, ok := errors.AsType[*holdfast.Error](err); ok {
		return lockErr.Err // the application has not named a lock
	}
	return err
}

// hold gives a fake's lock to somebody else. Like reset, it first breaks the lock through the client.
func (c *client) hold(ctx context.Context, locks *holdfast.Client, name string) error {
	if _, err := forceRelease(ctx, locks, &request{Name: name}); err != nil {
		return err
	}
	c.fake.Hold(c.settings.Prefix + name)
	return nil
}

// reset empties a fake. It breaks the locks through the client, whose leases would otherwise last until a renewal.
func (c *client) reset(ctx context.Context, locks *holdfast.Client) error {
	for lock, err := range locks.List(ctx, "") {
		if err == nil {
			_, err = forceRelease(ctx, locks, &request{Name: lock.Name})
		}
		if err != nil {
			return err
		}
	}
	c.fake.Reset()
	return nil
}

// forceRelease removes one contender or all holders from a lock, and returns how many it has removed.
func forceRelease(ctx context.Context, locks *holdfast.Client, r *request) (removed int, _ error) {
	owners := []string{r.Owner}
	if r.Owner == "" {
		info, err := locks.Inspect(ctx, r.Name)
		if err != nil {
			return 0, err
		}
		owners = nil
		for _, holder := range info.Holders {
			owners = append(owners, holder.Owner)
		}
	}
	for _, owner := range owners {
		err := locks.Break(ctx, r.Name, owner, r.Reason)
		if errors.Is(err, holdfast.ErrLost) {
			continue // it has left by itself
		}
		if err != nil {
			return removed, err
		}
		removed++
	}
	return removed, nil
}
