package holdfast

import (
	"context"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/handle"
)

// Handle gives a text with which another process can go on with the lock, by [Client.Adopt]. Whoever has it
// is the holder. From now on [Client.Close] leaves the lock to run out. A store whose locks end with their
// client gives ErrUnsupported.
func (l *Lease) Handle() (string, error) {
	c, h := l.client, l.hold
	c.mu.Lock()
	defer c.mu.Unlock()
	err := l.over()
	if err == nil && !c.info.Detach {
		err = ErrUnsupported
	}
	if err != nil {
		return "", c.wrap("handle", l.Name(), err)
	}
	h.kept = true
	g := *h.Hold
	g.Name = l.Name() // without the client's prefix
	return handle.Text(&g, l.token&maxPasses), nil
}

// Adopt goes on with a lock that left another process as a handle. The lock is renewed at once, for the
// longer of its own TTL and the client's.
func (c *Client) Adopt(ctx context.Context, text string) (*Lease, error) {
	g, passes, err := handle.Parse(text)
	if err != nil {
		return nil, c.wrap("adopt", "", err)
	}
	name := g.Name
	inner, end, err := c.begin(ctx)
	if err != nil {
		return nil, c.wrap("adopt", name, err)
	}
	defer end()
	g.Name, g.ValidFrom, g.ValidFor = c.opts.Prefix+name, driver.Now(), max(g.ValidFor, c.opts.TTL)
	g.Request.TTL = g.ValidFor
	if err = c.store.Renew(inner, []*driver.Hold{g})[0]; err != nil {
		return nil, c.wrap("adopt", name, err)
	}
	h, err := c.keep(g, nil)
	if err != nil {
		return nil, c.wrap("adopt", name, err)
	}
	c.mu.Lock()
	h.kept, h.passes = true, passes
	c.mu.Unlock()
	if l := c.newLease(ctx, h, nil, false); l != nil {
		l.emit(EventWaiting, nil)
		l.emit(EventAcquired, nil)
		return l, nil
	}
	return nil, c.wrap("adopt", name, ErrLost)
}
