package helper

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/engine"
	"github.com/holdfast-go/holdfast/internal/oncerun"
	"github.com/holdfast-go/holdfast/internal/runrecord"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
)

// fakePeriodWait replaces [jobs.PeriodWait] in a fake, which has no crashed host whose locks must expire first.
const fakePeriodWait = time.Second

// errLateGrant is for a lock that was lost, or no longer wanted, before the application's work could begin.
var errLateGrant = fmt.Errorf("%w: the grant came too late to be used; retry, or raise the TTL", holdfast.ErrRefused)

// errBadResult is for the call that has produced the result. Later ones get [once.ErrUnencodable].
var errBadResult = errors.New("the work ran, but its result cannot be stored")

// A call is a request that waits for locks, and keeps them while the application works. It implements
// [engine.Remote].
type call struct {
	client   *client
	request  *request
	first    *subcall
	subcalls map[string]*subcall     // by name, for "lock_all"; otherwise nil
	cancel   context.CancelCauseFunc // gives up the call for good

	// Each call runs in a goroutine of its own, so a "lock" lets the one before it go first.
	previous <-chan struct{} // the queued of the client's previous "lock", or nil
	queued   chan struct{}   // closed once the call has its place in the lock's queue, or has failed

	mu         sync.Mutex // also guards the subcalls
	phase      phase
	endAttempt context.CancelCauseFunc // cancels the latest attempt; nil before the first
	timeoutErr error                   // the call's error should it time out; nil while it awaits a response
}

// A phase says whether and how a call's wait for its locks has ended. It changes only once.
type phase int

const (
	phaseWaiting  phase = iota
	phaseGranted        // the application has the leases, and ends each one separately
	phaseTimedOut       // the application has had its "done", so any grant that still arrives is given back
	phaseDone           // the call has ended without a grant: it has failed, or was replayed or skipped
)

// startLocking starts a call that holds one lock or, for "lock_all", one for each name.
func (c *client) startLocking(r *request) {
	if c.settings.Fake && r.OncePer != "" && r.Wait == nil {
		r.Wait = new(wire.WholeMillis(fakePeriodWait))
	}
	call := &call{client: c, request: r, queued: make(chan struct{})}
	ctx := c.session.ctx
	// A caller that holds locks has priority, also in the steps before the acquire.
	ctx = callinfo.WithGroup(ctx, callinfo.GroupOf(call.Nest(ctx)))
	ctx, call.cancel = context.WithCancelCause(ctx)
	if r.Op == "lock" {
		call.previous = c.latestQueued
		c.latestQueued = call.queued
	}

	call.first = call.newSubcall(r.ID)
	if r.idCount() > 1 {
		call.subcalls = map[string]*subcall{r.Names[0]: call.first}
		for i := 1; i < len(r.Names); i++ {
			call.subcalls[r.Names[i]] = call.newSubcall(r.ID + int64(i))
		}
	}
	c.session.pool.start(func() { call.run(ctx) })
}

// subcallOf returns the subcall for one of the call's locks.
func (c *call) subcallOf(name string) *subcall { return cmp.Or(c.subcalls[name], c.first) }

func (c *call) allSubcalls() []*subcall {
	if c.subcalls == nil {
		return []*subcall{c.first}
	}
	return slices.Collect(maps.Values(c.subcalls))
}

// run makes the call. For a plain lock it returns at the grant, so that a held lock does not cost a goroutine's stack.
func (c *call) run(ctx context.Context) {
	defer c.cancel(nil)
	r := c.request
	done, err := c.attempt(ctx)
	// By the time the application wakes up, another host may have run a job that has no period and released its lock.
	for errors.Is(err, errStalled) && (!r.isJob() || r.OncePer != "") {
		c.client.session.awaitWakeUp(ctx)
		if ctx.Err() != nil || r.waitLeft() == 0 { // which includes a call that has timed out
			break
		}
		done, err = c.attempt(ctx)
	}
	c.Queued()
	c.client.noteOutcome(err)
	if err == nil && !r.isRun() {
		return // each subcall ends with its own "end"
	}
	for _, sub := range c.allSubcalls() {
		sub.finish(done, err)
	}
}

// attempt waits for the locks, and grants them to the application. For a "once" or a "job", it blocks until the work
// has ended, and returns the fields for "done".
func (c *call) attempt(ctx context.Context) (done event, err error) {
	r := c.request
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.mu.Lock()
	c.endAttempt = cancel
	c.timeoutErr = errStillOpening
	c.mu.Unlock()

	b, err := c.prepare(ctx)
	switch {
	case errors.Is(err, holdfast.ErrUnsafe) && r.isJob():
		c.client.recordUnsafeStore(ctx, r, err)
	case err != nil:
	case r.Op == "once":
		done, err = c.once(ctx, b)
	case r.Op == "job":
		done, err = c.job(ctx, b)
	default:
		err = c.lock(ctx, b)
	}

	if err != nil && errors.Is(context.Cause(ctx), errStalled) {
		return done, errStalled
	}
	if r.Op == "once" && errors.Is(err, holdfast.ErrLost) && c.first.lease.Load() == nil {
		// From a "once", a loss means that the work has run and another run has taken over.
		return done, errLateGrant
	}
	return done, err
}

// prepare starts the call's timeout, and waits for the store to be opened and for the call's turn.
func (c *call) prepare(ctx context.Context) (*backend, error) {
	r := c.request
	timed := c.client.hasTimeout(r)
	if timed {
		c.client.startTimeout(ctx, r, c.expire)
	}
	b, err := c.client.open(ctx)
	if err != nil {
		return nil, err
	}
	if timed && r.Op == "once" {
		if err := c.client.openResults(ctx, b); err != nil {
			return nil, err
		}
	}
	c.mu.Lock()
	c.timeoutErr = nil
	c.mu.Unlock()
	if c.previous != nil {
		<-c.previous
	}
	return b, nil
}

// interrupt ends the current attempt with the given cause, unless that has been granted its locks.
func (c *call) interrupt(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase != phaseGranted && c.endAttempt != nil {
		c.endAttempt(cause)
	}
}

// grant passes the leases to the application. It fails if ctx is done, and the caller must then give them back.
func (c *call) grant(ctx context.Context, b *backend, leases ...*holdfast.Lease) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.phase == phaseTimedOut {
		c.cancel(nil)
		return errLateGrant
	}
	if ctx.Err() != nil {
		return errLateGrant
	}
	c.phase = phaseGranted
	for _, lease := range leases {
		sub := c.subcallOf(lease.Name())
		if c.request.Record {
			sub.recording = b.jobs.Start(lease, lease.Name(), c.request.Expect.Duration())
		}
		sub.grant(lease, once.Interruptions(ctx))
	}
	return nil
}

// lock performs "lock", "lock_all" or "adopt".
func (c *call) lock(ctx context.Context, b *backend) error {
	leases, err := c.acquire(ctx, b.locks)
	if c.request.Record && runrecord.IsRefusal(err) {
		b.jobs.RecordRejection(ctx, c.request.Name, c.request.Expect.Duration(), err)
	}
	if err != nil {
		return err
	}
	err = c.grant(ctx, b, leases...)
	if err != nil {
		for _, lease := range leases {
			_ = c.giveBack(lease) // the client keeps trying
		}
	}
	return err
}

// giveBack ends a lease that the application has not used. An adopted lock must stay taken, so that its handle can be
// adopted again. If the store is unavailable, that takes until it is back or the lease is lost.
func (c *call) giveBack(lease *holdfast.Lease) error {
	if c.request.Op != "adopt" {
		return lease.Release()
	}
	for {
		_, err := lease.Detach(context.Background())
		if !errors.Is(err, holdfast.ErrUnavailable) {
			return err
		}
	}
}

func (c *call) acquire(ctx context.Context, locks *holdfast.Client) ([]*holdfast.Lease, error) {
	r := c.request
	switch r.Op {
	case "adopt":
		lease, err := locks.Adopt(ctx, r.Handle, c.asRemote)
		return []*holdfast.Lease{lease}, err
	case "lock":
		lease, err := locks.Acquire(ctx, r.Name, r.lockOptions(c.asRemote)...)
		return []*holdfast.Lease{lease}, err
	}
	set, err := locks.AcquireAll(ctx, r.Names, r.lockOptions(c.asRemote)...)
	if err != nil {
		return nil, err
	}
	return set.All, nil
}

// work grants the lease in ctx to the application, and blocks until the message that ends its work. It returns an error
// if the work has not begun.
func (c *call) work(ctx context.Context, b *backend) (*request, error) {
	if err := c.grant(ctx, b, holdfast.FromContext(ctx)); err != nil {
		return nil, err
	}
	select {
	case end := <-c.first.end:
		return end, nil
	case <-c.client.session.exiting:
		return &request{Error: new("the application has exited")}, nil
	}
}

func (c *call) once(ctx context.Context, b *backend) (event, error) {
	r := c.request
	var badResult error
	work := func(ctx context.Context) ([]byte, error) {
		end, err := c.work(ctx, b)
		switch {
		case err != nil:
			return nil, fmt.Errorf("%w (%w)", err, once.ErrNoEffect)
		case end.NoEffect:
			return nil, fmt.Errorf("%w (%w)", errWorkFailed, once.ErrNoEffect)
		case end.Error != nil:
			return nil, errWorkFailed
		case end.Unencodable, end.badResult != nil:
			badResult = end.badResult
			return nil, nil //nolint:nilerr // the work is done, and must be recorded as such
		case end.Result == nil:
			return []byte("null"), nil
		}
		return end.Result, nil
	}
	runner := &oncerun.Runner{
		Locks: (*engine.Client)(b.locks), Retention: r.Retention.Duration(), AtMostOnce: r.AtMostOnce,
		PayloadHash: r.PayloadSHA256,
	}
	stored, err := runner.Do(ctx, r.Name, work, engine.Combine(r.options(c.asRemote)))
	if err == nil && badResult != nil {
		return event{}, fmt.Errorf("once %.200q: %w: %w; return valid JSON with fewer than 10,000 levels",
			r.Name, errBadResult, badResult)
	}
	if stored != nil && (!json.Valid(stored) || !utf8.Valid(stored)) {
		// Another program has stored it. The application could not read a line that contained it.
		return event{}, fmt.Errorf("the stored result of %.200q is not JSON; forget the key to let it run again", r.Name)
	}
	return event{Replayed: stored != nil, Result: stored}, oncerun.Wrap(r.Name, err)
}

func (c *call) job(ctx context.Context, b *backend) (event, error) {
	r := c.request
	work := func(ctx context.Context) error {
		end, err := c.work(ctx, b)
		if err == nil && end.Error != nil {
			return workError(*end.Error)
		}
		return err
	}
	schedule := r.schedule()
	result, err := b.jobs.Do(ctx, r.Name, work, schedule, r.options(c.asRemote)...)
	switch {
	case result.Skipped == jobs.Held:
		// A task queue may give the retry to another process, which knows nothing of the failure.
		if r.Retry && r.OncePer == "" && latestRunFailed(ctx, b.jobs, r.Name) {
			return event{}, fmt.Errorf("job %.200q: %w", r.Name, jobs.ErrRetryBlocked)
		}
		held := driver.HeldError(cmp.Or(result.Holder, "another run"))
		return event{}, &holdfast.Error{Op: "acquire", Name: result.Lock, Holder: result.Holder, Err: held}
	case result.Skipped == jobs.Done:
		key, _ := schedule.Key(r.Name) // Do has checked the schedule
		return event{Replayed: true, Name: key}, nil
	case errors.Is(err, holdfast.ErrHeld):
		// The wait was cut short, so this is a failure. The client would take ErrHeld for a skip.
		return event{}, fmt.Errorf("%w: %s", holdfast.ErrRefused, err.Error())
	}
	return event{}, err
}

// latestRunFailed reports whether a retry that finds the job's lock held has probably been blocked by its own failed
// attempt. Without a record, it assumes so, because the retry would otherwise pass for a success.
func latestRunFailed(ctx context.Context, registry *jobs.Registry, name string) bool {
	// The outcome of the run that has the lock may take a moment. Its record is written in the background, and a task
	// queue may deliver the retry before the attempt that asked for it has ended.
	const polls, interval = 30, 100 * time.Millisecond
	failed := true
	for range polls {
		job, err := registry.Get(ctx, name)
		if err != nil && !errors.Is(err, jobs.ErrNotFound) {
			return true
		}
		if err == nil {
			run := job.Runs[0]
			failed = run.Outcome == jobs.Failed || run.Outcome == jobs.Interrupted
			keepsLock := time.Since(run.Started) < run.HoldAtLeast.Duration()
			if keepsLock && run.Outcome != jobs.InProgress {
				return failed
			}
		}
		if !retry.Sleep(ctx, interval) {
			return true
		}
	}
	return failed
}

// asRemote is the acquire option that makes the application the holder.
func (c *call) asRemote(o *engine.AcquireOptions) { o.Remote = c }

// Nest implements [engine.Remote]. It adds the leases in the request's "within", unless their calls have ended.
func (c *call) Nest(ctx context.Context) context.Context {
	for _, id := range c.request.Within {
		sub := c.client.session.find(id)
		if sub == nil || sub.call.request.Client != c.request.Client {
			continue // client objects exclude each other, even if they share a client
		}
		if lease := sub.lease.Load(); lease != nil {
			ctx = holdfast.WithLease(ctx, lease)
		}
	}
	return ctx
}

// Queued implements [engine.Remote]. It lets the client's next "lock" go ahead, which can no longer overtake this
// call. Only the goroutine of the call uses it.
func (c *call) Queued() {
	select {
	case <-c.queued:
	default:
		close(c.queued)
	}
}

// Leased implements [engine.Remote].
func (c *call) Leased(name string, lease *engine.Lease) {
	sub := c.subcallOf(name)
	if c.request.Op == "job" && name != c.request.Name {
		sub.period = lease
	} else {
		sub.remote = lease
	}
}

// Manual implements [engine.Remote].
func (c *call) Manual() bool { return c.request.Manual }

// Responsive implements [engine.Remote].
func (c *call) Responsive(ttl time.Duration) bool { return c.client.session.responsive(ttl) }

// Renewed implements [engine.Remote].
func (c *call) Renewed(name string) { c.subcallOf(name).extend() }
