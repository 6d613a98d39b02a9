package drivertest

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

func random(n int) string { return rand.Text()[:n] }

// client uses a store as package holdfast does, but without any help among its goroutines.
type client struct {
	driver.Store
	id           string
	ttl          time.Duration
	releaser     *driver.Releaser
	stopRenewals context.CancelFunc // of the renewals
	closeOnce    sync.Once          // for close
	wg           sync.WaitGroup

	mu    sync.Mutex
	holds map[*driver.Hold]driver.Instant // when each was confirmed last
}

func newClient(open Open, url string, ttl time.Duration) (*client, error) {
	s, err := open(url, ttl)
	if err != nil {
		return nil, err
	}
	c := &client{Store: s, id: random(16), ttl: ttl, releaser: driver.NewReleaser(s), holds: map[*driver.Hold]driver.Instant{}}
	ctx, cancel := context.WithCancel(context.Background())
	c.stopRenewals = cancel
	c.wg.Go(func() {
		for driver.SleepJitter(ctx, ttl/4) {
			c.renewAll()
		}
	})
	return c, nil
}

func (c *client) request(name string, limit int, wait bool) *driver.Request {
	return &driver.Request{
		Name: name, Owner: random(16) + random(16), Label: "client " + c.id, Limit: limit, TTL: c.ttl, Wait: wait,
	}
}

// acquire asks until the store answers or ctx ends. It releases in the background what it gives up, and renews
// what it gets until release or close.
func (c *client) acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	for {
		h, err := c.Acquire(ctx, r)
		if err == nil {
			confirmed := h.ValidFrom
			if driver.Now().Sub(confirmed) > c.ttl/3 { // granted long ago, so perhaps dead already
				confirmed = driver.Now()
				err = c.renew(ctx, h)
			}
			if err == nil {
				c.track(h, confirmed)
				return h, nil
			}
		}
		switch {
		case h == nil && !r.Wait && errors.Is(err, driver.ErrHeld):
			return nil, err
		case h == nil && errors.Is(err, driver.ErrUnavailable) && driver.SleepJitter(ctx, 20*time.Millisecond):
			continue // with the same owner, which keeps its place
		case h == nil:
			h = &driver.Hold{Request: *r}
		}
		c.releaser.Release(h, 0)
		if ctx.Err() != nil || !errors.Is(err, driver.ErrUnavailable) && !errors.Is(err, driver.ErrLost) {
			return nil, err
		}
		again := *r
		again.Owner = random(16) + random(16)
		r = &again
	}
}

// track has c renew h from now on.
func (c *client) track(h *driver.Hold, confirmed driver.Instant) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holds[h] = confirmed
}

// renewAll renews all holds at once, and forgets those that are lost.
func (c *client) renewAll() {
	c.mu.Lock()
	holds := slices.Collect(maps.Keys(c.holds))
	c.mu.Unlock()
	// The end of a ctx cuts the connection that some holds are, so it comes no sooner than that of the lease.
	ctx, cancel := context.WithTimeout(context.Background(), c.ttl)
	defer cancel()
	var wg sync.WaitGroup
	for batch := range slices.Chunk(holds, c.Info().MaxRenewBatch) {
		wg.Go(func() {
			confirmed := driver.Now()
			errs := c.Renew(ctx, batch)
			c.mu.Lock()
			defer c.mu.Unlock()
			for i, h := range batch {
				if errors.Is(errs[i], driver.ErrLost) {
					delete(c.holds, h)
				} else if _, held := c.holds[h]; held && errs[i] == nil {
					c.holds[h] = confirmed
				}
			}
		})
	}
	wg.Wait()
}

// deadline tells until when the holder may trust h, which is long ago if it is lost.
func (c *client) deadline(h *driver.Hold) driver.Instant {
	c.mu.Lock()
	defer c.mu.Unlock()
	confirmed, held := c.holds[h]
	switch {
	case !held:
		return 0
	case h.NoExpiry:
		return confirmed.Add(time.Hour)
	}
	return confirmed.Add(h.TTL*98/100 - 50*time.Millisecond)
}

// release ends a hold of c. Like prove, it asks until the store answers or ctx ends.
func (c *client) release(ctx context.Context, h *driver.Hold) error {
	c.mu.Lock()
	delete(c.holds, h)
	c.mu.Unlock()
	err := c.Release(ctx, h, 0)
	for errors.Is(err, driver.ErrUnavailable) && driver.SleepJitter(ctx, 20*time.Millisecond) {
		if err = c.Release(ctx, h, 0); errors.Is(err, driver.ErrLost) {
			return nil // the call before did it, but its answer got lost
		}
	}
	return err
}

// renew renews a hold.
func (c *client) renew(ctx context.Context, h *driver.Hold) error {
	err := c.Renew(ctx, []*driver.Hold{h})[0]
	for errors.Is(err, driver.ErrUnavailable) && driver.SleepJitter(ctx, 20*time.Millisecond) {
		err = c.Renew(ctx, []*driver.Hold{h})[0]
	}
	return err
}

// close leaves the holds of c to run out.
func (c *client) close(ctx context.Context) error {
	c.stopRenewals()
	c.wg.Wait()
	c.releaser.Close(ctx)
	return c.Close()
}
