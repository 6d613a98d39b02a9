package helper

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/once"
)

// timeoutSteps is the number of sleeps that a timeout consists of. If this process stalls or is busy, that costs the
// call only one of them, and a response that has arrived in the meantime is read during the next.
const timeoutSteps = 10

// errStillOpening is a refusal, because a first connection takes many round trips even if the store is healthy.
var errStillOpening = fmt.Errorf("%w: the client's timeout elapsed while it was still connecting to the store",
	holdfast.ErrRefused)

// hasTimeout reports whether a timeout applies to r.
func (c *client) hasTimeout(r *request) bool {
	switch {
	case c.settings.Timeout <= 0, r.isJob(), r.Op == "detach", r.Op == "renew":
		return false
	case r.Op == "lock", r.Op == "lock_all", r.Op == "once":
		return r.Wait != nil
	}
	return true
}

// startTimeout calls expire once the wait of r and then the client's timeout have elapsed, unless ctx is done first.
func (c *client) startTimeout(ctx context.Context, r *request, expire func(error)) {
	timeout := c.settings.Timeout.Duration()
	go func() {
		if r.Wait != nil {
			wait := r.waitLeft()
			for range r.idCount() { // the wait applies to each lock of a set
				retry.Sleep(ctx, wait)
			}
		}
		answers := c.answers.Load()
		for range timeoutSteps {
			if !retry.Sleep(ctx, timeout/timeoutSteps) {
				return
			}
		}
		if c.answers.Load() == answers {
			expire(fmt.Errorf("%w: no response within the client's timeout of %v", holdfast.ErrUnavailable, timeout))
			return
		}
		expire(fmt.Errorf("%w: the client's timeout of %v elapsed while the store was answering its other requests; "+
			"make fewer calls at once, or raise the timeout", holdfast.ErrRefused, timeout))
	}()
}

// noteOutcome counts the result of a request or a call if it shows that the store responds.
func (c *client) noteOutcome(err error) {
	if err == nil || errors.Is(err, holdfast.ErrHeld) {
		c.answers.Add(1)
	}
}

// expire fails a call whose timeout has elapsed, with the given error unless there is a more specific one.
//
// It does not cancel a request that is in flight. Under a lasting overload, each would be canceled just before its
// response, and a store that is working flat out would look silent. Canceling can also cost a connection.
func (c *call) expire(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase != phaseWaiting {
		return
	}
	c.phase = phaseTimedOut
	if c.timeoutErr != nil {
		err = c.timeoutErr
		c.cancel(nil)
	}
	for _, sub := range c.allSubcalls() {
		c.client.sendDone(sub.id, event{}, err)
	}
}

// Attempted implements [engine.Remote].
func (c *call) Attempted(err error) {
	c.client.noteOutcome(err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeoutErr = nil
	if errors.Is(err, holdfast.ErrUnavailable) {
		c.timeoutErr = err
	}
	if c.phase == phaseTimedOut {
		c.cancel(nil)
	}
}

// openResults blocks until the first attempt to open the result store has ended. Package once would open it by itself,
// but a timeout could then not tell that from a store that does not respond.
func (c *client) openResults(ctx context.Context, b *backend) error {
	_, err := b.resultsTried.Get(ctx, openTimeout, func(context.Context) (bool, error) {
		runner := &once.Runner{Locks: b.locks}
		opened := runner.MaxResultSize() > 0
		if opened {
			c.noteOutcome(nil)
		}
		return opened, nil
	})
	return err
}
