package helper

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
)

// errWorkFailed matches the error of the application's own work, which is not sent back to it.
var errWorkFailed = errors.New("the work failed")

// A workError is an [errWorkFailed] with the application's text, for a job's record.
type workError string

func (e workError) Error() string { return string(e) }

func (workError) Is(target error) bool { return target == errWorkFailed }

// A subcall is the part of a call that concerns one lock, and has an ID of its own. It waits, is granted, is ended by
// the application, and is done. It counts as [session.busy] except between the grant and the end.
type subcall struct {
	call  *call
	id    int64
	lease atomic.Pointer[holdfast.Lease] // nil until the grant
	end   chan *request                  // for a "once" or a "job", receives the message that ends the work

	// These are set before lease is.
	remote    *engine.Lease
	period    *engine.Lease   // nil unless this is a job with a period, which has a lock of its own
	recording *jobs.Recording // nil unless the request has "record"

	limitCleared atomic.Bool // see clearRecordedLimit

	// These are guarded by call.mu.
	working      bool        // granted, and not ended yet
	deadline     time.Time   // the latest that the application has been told
	stopWatching func() bool // keeps the end of the lease from sending "stop"
}

func (c *call) newSubcall(id int64) *subcall {
	sub := &subcall{call: c, id: id}
	if c.request.isRun() {
		sub.end = make(chan *request, 1)
	}
	s := c.client.session
	s.busy.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.subcalls[id] = sub
	return sub
}

// grant tells the application to begin its work. The caller must hold call.mu.
func (sub *subcall) grant(lease *holdfast.Lease, interruptions int) {
	s := sub.call.client.session
	sub.lease.Store(lease)
	sub.working = true
	sub.deadline, _ = lease.Deadline() // only locks on connection-bound stores have none
	s.out.send(&event{
		Event: "granted", ID: sub.id, Name: lease.Name(), Token: lease.Token(), Interruptions: interruptions,
		TTL: wire.WholeMillis(sub.remote.ShortestTTL()), Until: s.clock.convert(sub.deadline),
	})
	sub.stopWatching = context.AfterFunc(lease.Context(), sub.stop)
	s.busy.Done()
}

// extend tells the application of a later deadline, if there is one.
func (sub *subcall) extend() {
	sub.call.mu.Lock()
	defer sub.call.mu.Unlock()
	if sub.call.phase != phaseGranted {
		return
	}
	deadline, _ := sub.lease.Load().Deadline()
	if deadline.Sub(sub.deadline) < time.Millisecond {
		return
	}
	sub.deadline = deadline
	s := sub.call.client.session
	s.out.send(&event{Event: "extended", ID: sub.id, Until: s.clock.convert(deadline)})
}

// stop tells the application why its work must stop, once the lease's context is done. Any other cause than a loss or
// the maximum hold time is the application's own doing.
func (sub *subcall) stop() {
	sub.call.mu.Lock()
	defer sub.call.mu.Unlock()
	s, lease := sub.call.client.session, sub.lease.Load()
	cause := context.Cause(lease.Context())
	if !sub.working || !errors.Is(cause, holdfast.ErrLost) && !errors.Is(cause, holdfast.ErrHeldTooLong) {
		return
	}
	if !s.responsive(lease.TTL()) {
		cause = fmt.Errorf("%w, because this process was frozen or blocked for longer than the TTL", cause)
	}
	f := describe(&holdfast.Error{Op: "hold", Name: lease.Name(), Err: cause}, "")
	f.Lost = !lease.Valid()
	if f.Kind == "lost" && !f.Lost {
		f.Message = fmt.Sprintf("job %q has lost the lock of its period: %s", lease.Name(), lossReason(cause))
	}
	s.out.send(&event{Event: "stop", ID: sub.id, Error: f, Lost: f.Lost})
}

// receive takes the message "end" or "cancel". It does not block.
func (sub *subcall) receive(r *request) {
	sub.call.mu.Lock()
	defer sub.call.mu.Unlock()
	if sub.call.phase != phaseGranted {
		sub.call.cancel(nil)
		return
	}
	if sub.working {
		sub.endWork(r)
	}
}

// endWork passes on the message that ends the work. The caller must hold call.mu.
func (sub *subcall) endWork(r *request) {
	sub.working = false
	sub.stopWatching()
	sub.call.client.session.busy.Add(1)

	if r.Op == "cancel" {
		r.Error = new("the caller gave up before the work began")
		r.NoEffect = true
	}
	if sub.end == nil {
		sub.call.client.session.pool.start(func() { sub.release(r) })
	} else {
		sub.end <- r
	}
}

// cancelWait gives up a call whose client object is being closed, unless it has been granted its locks.
func (sub *subcall) cancelWait() {
	sub.call.mu.Lock()
	defer sub.call.mu.Unlock()
	if sub.call.phase != phaseGranted {
		sub.call.cancel(holdfast.ErrClosed)
	}
}

// abandon ends a call whose work has outlasted its client object. Its leases are lost first, so this releases nothing.
func (sub *subcall) abandon() {
	sub.call.mu.Lock()
	defer sub.call.mu.Unlock()
	if !sub.working {
		return
	}
	sub.remote.Abandon()
	if sub.period != nil {
		sub.period.Abandon()
	}
	sub.endWork(&request{Op: "end", Error: new("the client was closed")})
}

// release ends a plain lock after the given "end" or "cancel".
func (sub *subcall) release(r *request) {
	sub.finishRecording(r)
	var err error
	if r.Op == "cancel" {
		err = sub.call.giveBack(sub.lease.Load())
	} else {
		err = sub.lease.Load().ReleaseAfter(r.Delay.Duration())
	}
	if errors.Is(err, holdfast.ErrReleased) {
		err = nil // it was detached
	}
	sub.call.client.noteOutcome(err)
	sub.finish(event{}, err)
}

// finish forgets the subcall, and sends "done" with the given fields and error.
func (sub *subcall) finish(done event, err error) {
	s := sub.call.client.session
	select {
	case <-s.exiting:
		return // this is work that never had its "end", so it does not count as busy
	default:
	}
	s.mu.Lock()
	delete(s.subcalls, sub.id)
	s.mu.Unlock()

	sub.call.mu.Lock()
	defer sub.call.mu.Unlock()
	if sub.call.phase == phaseWaiting {
		sub.call.phase = phaseDone
	}
	if sub.call.phase != phaseTimedOut {
		sub.call.client.sendDone(sub.id, done, err)
	}
	s.busy.Done()
}
