package holdfast

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/holdfast-go/holdfast/driver"
)

// LockInfo tells who holds a name and who waits for it.
type LockInfo = driver.LockInfo

// Contender holds a name or waits for it.
type Contender = driver.Contender

// List gives the names that are held and begin with prefix. An error ends the list.
func (c *Client) List(ctx context.Context, prefix string) iter.Seq2[LockInfo, error] {
	return c.list(ctx, prefix, false)
}

// Inspect tells who holds name and who waits for it. The goroutines of other processes count as one waiter for
// each process. If the name is free, the Record has no Holders.
func (c *Client) Inspect(ctx context.Context, name string) (LockInfo, error) {
	for r, err := range c.list(ctx, name, true) {
		return r, err
	}
	return LockInfo{Name: name}, nil
}

func (c *Client) list(ctx context.Context, name string, exact bool) iter.Seq2[LockInfo, error] {
	return func(yield func(LockInfo, error) bool) {
		ctx, end, err := c.begin(ctx)
		if err != nil {
			yield(LockInfo{Name: name}, c.wrap("list", name, err))
			return
		}
		defer end()
		for r, err := range c.store.List(ctx, c.opts.Prefix+name, exact) {
			if err != nil {
				yield(LockInfo{Name: name}, c.wrap("list", name, err))
				return
			}
			c.addLine(&r)
			r.Name = r.Name[len(c.opts.Prefix):]
			if !yield(r, nil) {
				return
			}
		}
	}
}

// addLine adds the goroutines of this client that wait for the name, and shows tokens as leases do.
func (c *Client) addLine(r *LockInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.lines[r.Name]
	for i := range r.Holders {
		h := &r.Holders[i]
		if h.Token <<= 8; h.Token != 0 && l != nil && l.hold != nil && l.hold.Owner == h.Owner {
			h.Token += l.hold.passes
		}
	}
	for i := range r.Waiters {
		r.Waiters[i].Token = 0
	}
	if l == nil {
		return
	}
	r.Waiters = slices.Clone(r.Waiters)
	for _, w := range l.waiters {
		r.Waiters = append(r.Waiters, Contender{Label: w.label, Limit: 1, Age: driver.Now().Sub(w.since), TTL: c.opts.TTL})
	}
}

// Break frees name from its holder, or from a waiter, whose Owner [Client.Look] tells. The old holder learns
// it within a third of its TTL. Until then two may act, and only fencing tokens protect.
func (c *Client) Break(ctx context.Context, name, owner string) error {
	r, err := c.Inspect(ctx, name)
	if err != nil {
		return err
	}
	parties := slices.Concat(r.Holders, r.Waiters)
	i := slices.IndexFunc(parties, func(p Contender) bool { return p.Owner == owner && owner != "" })
	if i < 0 {
		return c.wrap("break", name, fmt.Errorf("%w: owner %q does not hold it", ErrLost, owner))
	}
	ctx, end, err := c.begin(ctx)
	if err != nil {
		return c.wrap("break", name, err)
	}
	defer end()
	request := driver.Request{Name: c.opts.Prefix + name, Owner: owner, Limit: parties[i].Limit, TTL: parties[i].TTL}
	return c.wrap("break", name, c.store.Release(ctx, &driver.Hold{Request: request}))
}
