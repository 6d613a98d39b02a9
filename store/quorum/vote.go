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

// stragglerTimeout returns how much longer to wait for the remaining members once a majority has responded.
func stragglerTimeout(start driver.Instant) time.Duration {
	return 200*time.Millisecond + 2*driver.Now().Sub(start)
}

// cancelTimeout is how long canceled calls get to return. Their errors say more than errPending does, in
// particular whether a fallback is allowed.
const cancelTimeout = 50 * time.Millisecond

// vote is broadcast for a single hold.
func (s *store) vote(ctx context.Context, result func(votes) error, call func(context.Context, *member) error) votes {
	callForOne := func(ctx context.Context, m *member) []error { return []error{call(ctx, m)} }
	return s.broadcast(ctx, 1, result, callForOne, func(int, votes) {})[0]
}

// broadcast calls all members concurrently and returns the votes for each of n holds. It leaves timeouts to ctx and
// to the members' drivers. After each response, it passes every hold's index and its votes so far to progress.
//
// A hold is decided when result no longer returns ErrUnavailable for it. Once one is, broadcast allows the remaining
// members a stragglerTimeout, and suspects those that exceed it. It does not wait for a member that is already
// suspected unless a hold is undecided. Calls that are still in flight then continue in the background for a request
// timeout.
func (s *store) broadcast(
	ctx context.Context, n int, result func(votes) error, call func(context.Context, *member) []error,
	progress func(int, votes),
) []votes {
	type response struct {
		member *member
		errs   []error
	}
	responses := make(chan response, len(s.members))
	start := driver.Now()
	var cutoffAt atomic.Int64 // an Instant
	cutoffAt.Store(int64(driver.Never))
	callCtx, cancelCalls := context.WithCancelCause(s.callCtx)
	for _, m := range s.members {
		m.calls.Go(func() {
			errs := call(callCtx, m)
			if i := slices.IndexFunc(errs, wasSent); i >= 0 {
				// A response after the cutoff does not clear the suspicion that it caused.
				late := int64(driver.Now()) >= cutoffAt.Load()
				if !late || errors.Is(errs[i], driver.ErrUnavailable) {
					m.recordResult(callCtx, errs[i])
				}
			}
			responses <- response{m, errs}
		})
	}

	all := make([]votes, n)
	for i := range all {
		all[i] = slices.Repeat(votes{errPending}, len(s.members))
	}
	pending := slices.Clone(s.members)
	defer func() {
		if len(pending) == 0 {
			cancelCalls(nil)
		} else {
			time.AfterFunc(driver.RequestTimeout, func() { cancelCalls(nil) })
		}
	}()
	isUndecided := func(v votes) bool { return errors.Is(result(v), driver.ErrUnavailable) }
	isDecided := func(v votes) bool { return !isUndecided(v) }
	var cutoff, giveUp <-chan time.Time
	done := ctx.Done()
	anySent := false
	for len(pending) > 0 {
		select {
		case r := <-responses:
			for i, err := range r.errs {
				all[i][r.member.index] = err
				progress(i, all[i])
			}
			anySent = anySent || slices.ContainsFunc(r.errs, wasSent)
			pending = slices.DeleteFunc(pending, func(m *member) bool { return m == r.member })
		case <-cutoff:
			for _, m := range pending {
				m.suspect()
			}
			return all
		case <-done:
			cancelCalls(context.Cause(ctx)) // the cause tells the members whether it was our own timeout
			done = nil
			giveUp = time.After(cancelTimeout)
		case <-giveUp:
			return all
		}
		if len(pending) > len(s.members)/2 || !slices.ContainsFunc(all, isDecided) {
			continue
		}
		if cutoff == nil && anySent && ctx.Err() == nil {
			timeout := stragglerTimeout(start)
			cutoff = time.After(timeout)
			cutoffAt.Store(int64(driver.Now().Add(timeout)))
			if deadline, ok := ctx.Deadline(); ok { // return while the majority's result is still of use
				giveUp = time.After(time.Until(deadline) / 2)
			}
		}
		if !slices.ContainsFunc(pending, (*member).trusted) && !slices.ContainsFunc(all, isUndecided) {
			break
		}
	}
	return all
}

// gather makes n concurrent calls and waits for all of them. Once a majority has succeeded, it cancels the rest
// after a stragglerTimeout.
func gather(ctx context.Context, n int, call func(ctx context.Context, i int) error) []error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	var succeeded atomic.Int32
	start := driver.Now()
	errs := make([]error, n)
	for i := range errs {
		wg.Go(func() {
			errs[i] = call(ctx, i)
			if errs[i] != nil {
				return
			}
			count := int(succeeded.Add(1))
			if count == votes(errs).majority() {
				time.AfterFunc(stragglerTimeout(start), cancel)
			}
		})
	}
	wg.Wait()
	return errs
}
