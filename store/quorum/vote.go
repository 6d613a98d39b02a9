package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Votes that are recorded without a response from the member.
var (
	errPending = fmt.Errorf("%w: no response", driver.ErrUnavailable)
	errSkipped = fmt.Errorf("%w: a recent request failed", driver.ErrUnavailable)
	errNoPart  = fmt.Errorf("%w: not granted by this member", driver.ErrLost)
)

func wasSent(vote error) bool {
	return !errors.Is(vote, errPending) && !errors.Is(vote, errSkipped) && !errors.Is(vote, errNoPart)
}

// votes contains each member's result for one operation on one hold.
type votes []error

func (v votes) majority() int { return len(v)/2 + 1 }

// count returns the number of votes that match target. A nil target counts successes.
func (v votes) count(target error) (n int) {
	for _, err := range v {
		if errors.Is(err, target) {
			n++
		}
	}
	return n
}

// acquired returns the overall result of an acquire.
func (v votes) acquired() error {
	switch granted := v.count(nil); {
	case granted >= v.majority():
		return nil
	case granted+v.count(driver.ErrHeld) >= v.majority():
		return v[slices.IndexFunc(v, func(err error) bool { return errors.Is(err, driver.ErrHeld) })]
	}
	return v.noMajority()
}

// arbiter returns the index of the first member that responded to an acquire, or -1.
func (v votes) arbiter() int {
	return slices.IndexFunc(v, func(err error) bool { return err == nil || errors.Is(err, driver.ErrHeld) })
}

// lost reports whether the hold lacks a majority even if every member that failed to respond still has it.
func (v votes) lost() bool { return len(v)-v.count(driver.ErrLost) < v.majority() }

// renewed returns the overall result of a renewal.
func (v votes) renewed() error {
	switch {
	case v.count(nil) >= v.majority():
		return nil
	case v.lost():
		return driver.ErrLost
	}
	return v.noMajority()
}

// released returns the overall result of a release, which succeeds once a majority no longer has the hold.
func (v votes) released() error {
	switch {
	case v.lost():
		return driver.ErrLost
	case v.count(nil)+v.count(driver.ErrLost) >= v.majority():
		return nil
	}
	return v.noMajority()
}

// noMajority returns an error that wraps the members' failures.
func (v votes) noMajority() error {
	var errs []error
	for i, err := range v {
		if err != nil && !errors.Is(err, driver.ErrHeld) && !errors.Is(err, driver.ErrLost) {
			errs = append(errs, memberError(i, err))
		}
	}
	return fmt.Errorf("no majority: %w", errors.Join(errs...))
}

// gracePeriod returns how much longer to wait for the remaining members once a majority has responded.
func gracePeriod(start driver.Instant) time.Duration {
	return 200*time.Millisecond + 2*driver.Now().Sub(start)
}

// vote is broadcast for a single hold.
func (s *Store) vote(ctx context.Context, result func(votes) error, call func(context.Context, *member) error) votes {
	return s.broadcast(ctx, 1, result, func(ctx context.Context, m *member) []error { return []error{call(ctx, m)} })[0]
}

// broadcast calls all members concurrently and returns the votes for each of n holds. The operation is decided when
// result no longer returns ErrUnavailable for any hold. After that, broadcast waits only for members that are not
// suspected, and suspects those that exceed the grace period. Calls still in flight continue in the background.
func (s *Store) broadcast(
	ctx context.Context, n int, result func(votes) error, call func(context.Context, *member) []error,
) []votes {
	type response struct {
		member *member
		errs   []error
	}
	responses := make(chan response, len(s.members))
	start := driver.Now()
	var graceEnd atomic.Int64 // an Instant
	graceEnd.Store(int64(driver.Never))
	for _, m := range s.members {
		m.calls.Go(func() {
			ctx, cancel := context.WithTimeout(m.ctx, driver.RequestTimeout)
			defer cancel()
			errs := call(ctx, m)
			if i := slices.IndexFunc(errs, wasSent); i >= 0 && int64(driver.Now()) < graceEnd.Load() {
				m.recordResult(errs[i])
			}
			responses <- response{m, errs}
		})
	}

	all := make([]votes, n)
	for i := range all {
		all[i] = slices.Repeat(votes{errPending}, len(s.members))
	}
	undecided := func(v votes) bool { return errors.Is(result(v), driver.ErrUnavailable) }
	var graceOver <-chan time.Time
	for pending, anySent := slices.Clone(s.members), false; len(pending) > 0; {
		select {
		case r := <-responses:
			for i, err := range r.errs {
				all[i][r.member.index], anySent = err, anySent || wasSent(err)
			}
			pending = slices.DeleteFunc(pending, func(m *member) bool { return m == r.member })
		case <-graceOver:
			for _, m := range pending {
				m.suspect()
			}
			return all
		case <-ctx.Done():
			return all
		}
		if len(pending) > len(s.members)/2 || slices.ContainsFunc(all, undecided) {
			continue
		}
		if graceOver == nil && anySent {
			grace := gracePeriod(start)
			graceOver = time.After(grace)
			graceEnd.Store(int64(driver.Now().Add(grace)))
		}
		if !slices.ContainsFunc(pending, func(m *member) bool { return !m.suspected() }) {
			break
		}
	}
	return all
}

// gather makes n concurrent calls and waits for all of them. Once a majority has succeeded, it cancels the rest
// after a grace period.
func gather(ctx context.Context, n int, call func(ctx context.Context, i int) error) []error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	var succeeded atomic.Int32
	start, errs := driver.Now(), make([]error, n)
	for i := range errs {
		wg.Go(func() {
			if errs[i] = call(ctx, i); errs[i] == nil && int(succeeded.Add(1)) == votes(errs).majority() {
				time.AfterFunc(gracePeriod(start), cancel)
			}
		})
	}
	wg.Wait()
	return errs
}
