package engine

import (
	"context"

	"github.com/holdfast-go/holdfast/internal/lockset"
)

// A setAcquisition is the state of one attempt to acquire a set of locks. It implements [lockset.Set].
//
// A try obtains only a hold. The lease, the events and the log entry follow once the set keeps the hold, so a lock that
// is given back has none of them.
type setAcquisition struct {
	client *Client
	names  []string // sorted
	opts   []AcquireOption

	holding context.Context // the caller's context, made cancelable
	nested  context.Context // for the next lock; it carries the leases so far
	leases  []*Lease
}

// setWidth returns how many locks a set with a's options may try at a time.
func (a *acquisition) setWidth() int {
	wait := lockset.MinWait
	if a.opts.HasWait {
		wait = a.opts.Wait
	}
	return lockset.Width(new(a.Client.store.Info()), wait)
}

// Wait implements [lockset.Set].
func (s *setAcquisition) Wait(i int) error {
	return s.Keep(i, s.client.newAcquisition(s.names[i], s.opts))
}

// Try implements [lockset.Set]. It returns the acquisition that will turn the hold into a lease.
func (s *setAcquisition) Try(i int) (*acquisition, bool) {
	c := s.client
	a := c.newAcquisition(s.names[i], s.opts)
	ctx := s.nested
	if a.opts.Remote != nil {
		ctx = a.opts.Remote.Nest(ctx)
	}
	if c.enclosingLease(ctx, a.Request.Name) != nil {
		return nil, false // only Wait may decide whether the set can share that lease's hold
	}
	ctx, end, err := c.beginCall(ctx)
	if err != nil {
		return nil, false
	}
	defer end()

	try := c.newAcquisition(a.name, []AcquireOption{func(o *AcquireOptions) {
		*o = a.opts
		o.Wait, o.HasWait, o.Retries = 0, true, DefaultRetries
		o.Remote, o.Unrenewed = nil, a.Unrenewed // a remote caller hears only of the locks that the set keeps
	}})
	a.tried, err = try.compete(ctx, false)
	return a, err == nil
}

// Keep implements [lockset.Set].
func (s *setAcquisition) Keep(_ int, a *acquisition) error {
	a.deferHoldTime = true
	lease, err := a.run(s.nested, context.WithoutCancel(s.nested))
	if err != nil {
		return err
	}
	s.leases = append(s.leases, lease)
	// Deriving each context from the one before would make a set quadratic, because most uses of a context walk all of
	// its ancestors.
	s.nested = withChain(s.holding, &leaseChain{lease, leasesOf(s.nested)})
	return nil
}

// GiveBack implements [lockset.Set].
func (s *setAcquisition) GiveBack(a *acquisition) {
	c := s.client
	_, end, err := c.beginCall(context.Background())
	if err != nil {
		return // Close releases every hold that has no lease
	}
	defer end()
	c.mu.Lock()
	pending := a.tried.prepareRelease()
	c.mu.Unlock()
	_ = pending.send() // the client keeps trying
}
