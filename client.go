package holdfast

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	mathrand "math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Client takes locks in one store. It is safe for use by many goroutines; one for a program is enough.
type Client struct {
	store driver.Store
	info  driver.Info
	opts  Options
	id    string // the first half of its owners
	undo  *driver.Releaser
	down  atomic.Int64 // the Instant of the last call, if the store did not answer it; else 0

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // calls and renewals that use the store

	mu       sync.Mutex
	closed   bool
	lines    map[string]*line   // names for which goroutines hold or wait exclusively
	holds    map[*hold]struct{} // all that are to be renewed
	renewing bool               // the goroutine that renews runs
}

// Lease is a lock that is held. Its methods may be called from many goroutines.
type Lease struct {
	client *Client
	hold   *hold
	outer  *Lease // of the context that it was acquired with
	token  uint64
	since  driver.Instant
	state  atomic.Int32
	ctx    context.Context
	cancel context.CancelCauseFunc
}

// The states of a lease.
const (
	live = iota
	lost
	released
)

// hold is what the store granted, with the leases that share it. The client's mutex guards it.
type hold struct {
	*driver.Hold
	line     *line        // of an exclusive hold that may be handed on
	deadline atomic.Int64 // an Instant: until then it is trusted
	proved   driver.Instant
	leases   []*Lease
	passes   uint64 // how often it was handed on
	timed    bool   // a timer runs for the end of its turn
	kept     bool   // its handle was read
	busy     bool   // a renewal is under way
	gone     bool   // it was lost; the store may keep it until over
	over     driver.Instant
}

// line is guarded by the client's mutex.
type line struct {
	name    string
	hold    *hold // that is handed on
	turnEnd driver.Instant
	asking  bool // one asks the store, or releases the hold there
	waiters []*waiter
}

type waiter struct {
	label string
	since driver.Instant
	ready chan *hold // nil: it is to ask the store
}

// New makes a client of a store. o may be nil. Close closes the store too, and so does New if it fails.
func New(store driver.Store, o *Options) (*Client, error) {
	if o == nil {
		o = &Options{}
	}
	info := store.Info()
	opts, err := o.withDefaults(&info)
	c := &Client{
		store: store, info: info, opts: opts, undo: driver.NewReleaser(store),
		lines: map[string]*line{}, holds: map[*hold]struct{}{},
	}
	if err != nil {
		return nil, c.wrap("open", "", errors.Join(err, store.Close()))
	}
	id := make([]byte, 8)
	rand.Read(id)
	c.id = hex.EncodeToString(id)
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c, nil
}

func (c *Client) newOwner() string {
	var id [8]byte
	binary.BigEndian.PutUint64(id[:], mathrand.Uint64())
	return c.id + hex.EncodeToString(id[:])
}

// Info says what the store promises and can do.
func (c *Client) Info() driver.Info { return c.store.Info() }

// TTL is how long the store keeps a lock that is not renewed.
func (c *Client) TTL() time.Duration { return c.opts.TTL }

// patience bounds a request to the store for which somebody waits.
func (c *Client) patience() time.Duration { return min(max(c.opts.TTL/6, time.Second), 5*time.Second) }

// begin counts a call that uses the store, and gives it a context that ends with Close. After Close it fails.
// The caller calls end when it is done.
func (c *Client) begin(ctx context.Context) (inner context.Context, end func(), err error) {
	c.mu.Lock()
	closed := c.closed
	if !closed {
		c.wg.Add(1)
	}
	c.mu.Unlock()
	if closed {
		return nil, nil, ErrClosed
	}
	inner, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(c.ctx, cancel)
	return inner, func() { stop(); cancel(); c.wg.Done() }, nil
}

// Close ends all waits with ErrClosed, releases all locks but those whose handle was read, and closes the
// store. If the store does not answer it returns after some seconds, and the locks run out.
func (c *Client) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil
	}
	c.closed = true
	var leases []*Lease
	var left []*hold
	for h := range c.holds {
		leases = append(leases, h.end(released)...)
		if !h.kept {
			left = append(left, h)
		}
	}
	clear(c.holds)
	c.mu.Unlock()

	c.cancel()
	for _, l := range leases {
		l.cancel(ErrReleased)
		l.emit(EventReleased, nil)
	}
	c.wg.Wait()
	for _, h := range left {
		c.undo.Release(h.Hold)
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.patience())
	defer cancel()
	c.undo.Close(ctx)
	if c.down.Swap(0) != 0 && c.opts.OnEvent != nil { // so that who counts clients without a store forgets this one
		c.opts.OnEvent(Event{Type: EventAvailable})
	}
	return c.store.Close()
}

// end ends the leases of the hold. The caller cancels their contexts when it has left the mutex.
func (h *hold) end(state int32) []*Lease {
	leases := h.leases
	h.leases, h.gone = nil, true
	for _, l := range leases {
		l.state.Store(state)
	}
	return leases
}

// prove notes that the store kept the hold at an instant.
func (h *hold) prove(at driver.Instant) {
	h.proved = at
	if h.ValidFor == 0 {
		h.deadline.Store(math.MaxInt64)
	} else {
		h.deadline.Store(int64(at.Add(h.ValidFor - h.ValidFor/50 - 50*time.Millisecond)))
	}
}

func (h *hold) trusted(now driver.Instant) bool { return int64(now) < h.deadline.Load() }

func (c *Client) wrap(op, name string, err error) error {
	if err == nil {
		return nil
	}
	holder, _ := errors.AsType[driver.HeldError](err)
	return &Error{Op: op, Name: name, Store: c.info.Name, Holder: string(holder), Err: err}
}

func (c *Client) emit(e Event) {
	if log := c.opts.Logger; log != nil {
		switch e.Type {
		case EventLost:
			log.Warn("lock lost", "name", e.Name, "held", e.Duration, "error", e.Err)
		case EventUnavailable:
			log.Warn("lock store does not answer", "store", c.info.Name, "error", e.Err)
		case EventAvailable:
			log.Info("lock store answers again", "store", c.info.Name)
		case EventAcquired:
			if e.Class > c.info.Class {
				log.Warn("lock from a weaker store", "name", e.Name, "class", e.Class)
			}
		case EventWaiting, EventFailed, EventReleased:
		}
	}
	if c.opts.OnEvent != nil {
		c.opts.OnEvent(e)
	}
}

// heard notes whether the store answered a call. A call that its caller ended tells nothing.
func (c *Client) heard(ctx context.Context, err error) {
	var now int64
	down := errors.Is(err, ErrUnavailable)
	if down {
		now = int64(driver.Now())
	}
	if ctx.Err() == context.Canceled || c.down.Load() == now || (c.down.Swap(now) != 0) == down {
		return
	}
	e := Event{Type: EventAvailable}
	if down {
		e = Event{Type: EventUnavailable, Err: err}
	}
	c.emit(e)
}
