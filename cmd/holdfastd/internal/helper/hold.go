package helper

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/engine/acquireopts"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
)

// errWorkFailed matches the error of the application's own work, which is not sent back to it.
var errWorkFailed = errors.New("the work failed")

// A workError is an [errWorkFailed] with the application's text, for a job's record.
type workError string

func (e workError) Error() string { return string(e) }

func (workError) Is(target error) bool { return target == errWorkFailed }

// A hold is the part of a call that concerns one lock, and has an ID of its own. It waits, is granted, is ended by the
// application, and is done. It counts as [session.busy] except between the grant and the end.
type hold struct {
	call  *call
	id    int64
	lease atomic.Pointer[holdfast.Lease] // nil until the grant
	end   chan *request                  // for a "once" or a "job", receives the message that ends the work

	// These are set before lease is.
	remote    acquireopts.RemoteLease
	period    acquireopts.RemoteLease // nil unless this is a job with a period, which has a lock of its own
	recording *jobs.Recording         // nil unless the request has "record"

	limitCleared atomic.Bool // see clearRecordedLimit

	// These are guarded by call.mu.
	working      bool        // granted, and not ended yet
	deadline     time.Time   // the latest that the application has been told
	stopWatching func() bool // keeps the end of the lease from sending "stop"
}

func (c *call) newHold(id int64) *hold {
	h := &hold{call: c, id: id}
	if c.request.isRun() {
		h.end = make(chan *request, 1)
	}
	s := c.client.session
	s.busy.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds[id] = h
	return h
}

// grant tells the application to begin its work. The caller must hold call.mu.
func (h *hold) grant(lease *holdfast.Lease, interruptions int) {
	s := h.call.client.session
	h.lease.Store(lease)
	h.working = true
	h.deadline, _ = lease.Deadline() // only locks on connection-bound stores have none
	s.out.send(&event{
		Event: "granted", ID: h.id, Name: lease.Name(), Token: lease.Token(), Interruptions: interruptions,
		TTL: wire.WholeMillis(h.remote.ShortestTTL()), Until: s.clock.convert(h.deadline),
	})
	h.stopWatching = context.AfterFunc(lease.Context(), h.stop)
	s.busy.Done()
}

// extend tells the application of a later deadline, if there is one.
func (h *hold) extend() {
	h.call.mu.Lock()
	defer h.call.mu.Unlock()
	if h.call.phase != phaseGranted {
		return
	}
	deadline, _ := h.lease.Load().Deadline()
	if deadline.Sub(h.deadline) < time.Millisecond {
		return
	}
	h.deadline = deadline
	s := h.call.client.session
	s.out.send(&event{Event: "extended", ID: h.id, Until: s.clock.convert(deadline)})
}

// stop tells the application why its work must stop, once the lease's context is done. Any other cause than a loss or
// the maximum hold time is the application's own doing.
func (h *hold) stop() {
	h.call.mu.Lock()
	defer h.call.mu.Unlock()
	s, lease := h.call.client.session, h.lease.Load()
	cause := context.Cause(lease.Context())
	if !h.working || !errors.Is(cause, holdfast.ErrLost) && !errors.Is(cause, holdfast.ErrHeldTooLong) {
		return
	}
	if !s.responsive(lease.TTL()) {
		cause = fmt.Errorf("%w, because this process was paused or blocked for longer than the TTL", cause)
	}
	f := describe(&holdfast.Error{Op: "hold", Name: lease.Name(), Err: cause}, "")
	f.Lost = !lease.Valid()
	if f.Kind == "lost" && !f.Lost {
		f.Message = fmt.Sprintf("job %q has lost the lock of its period: %s", lease.Name(), lossReason(cause))
	}
	s.out.send(&event{Event: "stop", ID: h.id, Error: f, Lost: f.Lost})
}

// receive takes the message "end" or "cancel". It does not block.
func (h *hold) receive(r *request) {
	h.call.mu.Lock()
	defer h.call.mu.Unlock()
	if h.call.phase != phaseGranted {
		h.call.cancel(nil)
		return
	}
	if h.working {
		h.endWork(r)
	}
}

// endWork passes on the message that ends the work. The caller must hold call.mu.
func (h *hold) endWork(r *request) {
	h.working = false
	h.stopWatching()
	h.call.client.session.busy.Add(1)

	if r.Op == "cancel" {
		r.Error = new("the caller gave up before the work began")
		r.NoEffect = true
	}
	if h.end == nil {
		h.call.client.session.pool.start(func() { h.release(r) })
	} else {
		h.end <- r
	}
}

// cancelWait gives up a call whose client object is being closed, unless it has been granted its locks.
func (h *hold) cancelWait() {
	h.call.mu.Lock()
	defer h.call.mu.Unlock()
	if h.call.phase != phaseGranted {
		h.call.cancel(holdfast.ErrClosed)
	}
}

// abandon ends a call whose work has outlasted its client object. Its leases are lost first, so this releases nothing.
func (h *hold) abandon() {
	h.call.mu.Lock()
	defer h.call.mu.Unlock()
	if !h.working {
		return
	}
	h.remote.Abandon()
	if h.period != nil {
		h.period.Abandon()
	}
	h.endWork(&request{Op: "end", Error: new("the client was closed")})
}

// release ends a plain lock after the given "end" or "cancel".
func (h *hold) release(r *request) {
	h.finishRecording(r)
	var err error
	if r.Op == "cancel" {
		err = h.call.giveBack(h.lease.Load())
	} else {
		err = h.lease.Load().ReleaseAfter(r.Delay.Duration())
	}
	if errors.Is(err, holdfast.ErrReleased) {
		err = nil // it was detached
	}
	h.call.client.noteOutcome(err)
	h.finish(event{}, err)
}

// finish forgets the hold, and sends "done" with the given fields and error.
func (h *hold) finish(done event, err error) {
	s := h.call.client.session
	select {
	case <-s.exiting:
		return // this is work that never had its "end", so it does not count as busy
	default:
	}
	s.mu.Lock()
	delete(s.holds, h.id)
	s.mu.Unlock()

	h.call.mu.Lock()
	defer h.call.mu.Unlock()
	if h.call.phase == phaseWaiting {
		h.call.phase = phaseDone
	}
	if h.call.phase != phaseTimedOut {
		h.call.client.sendDone(h.id, done, err)
	}
	s.busy.Done()
}
