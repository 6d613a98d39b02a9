package holdfast

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/token"
)

// LockInfo is a snapshot of a lock's holders and waiters.
type LockInfo = driver.LockInfo

// Contender is a holder of a lock or a waiter for it.
type Contender = driver.Contender

// List returns an iterator over the held locks whose names begin with prefix, in no particular order. Iteration stops
// after the first error, which is [ErrUnsupported] on stores without [StoreInfo.List].
func (c *Client) List(ctx context.Context, prefix string) iter.Seq2[LockInfo, error] {
	return c.list(ctx, prefix, false)
}

// Inspect returns the holders and waiters of the named lock. A free lock has no Holders. Goroutines of another client
// that wait for the same exclusive lock appear as a single waiter.
//
// Inspect returns [ErrUnsupported] if the store cannot look up locks and [ErrUnavailable] if it does not respond.
func (c *Client) Inspect(ctx context.Context, name string) (LockInfo, error) {
	for info, err := range c.list(ctx, name, true) {
		return info, err
	}
	return LockInfo{Name: name}, nil
}

func (c *Client) list(ctx context.Context, name string, exact bool) iter.Seq2[LockInfo, error] {
	return func(yield func(LockInfo, error) bool) {
		ctx, end, err := c.beginCall(ctx)
		if err != nil {
			yield(LockInfo{Name: name}, c.wrap("list", name, err))
			return
		}
		defer end()
		for info, err := range c.store.List(ctx, c.opts.Prefix+name, exact) {
			if err != nil {
				yield(LockInfo{Name: name}, c.wrap("list", name, err))
				return
			}
			c.addLocalState(&info)
			info.Name = info.Name[len(c.opts.Prefix):]
			if !yield(info, nil) {
				return
			}
		}
	}
}

// addLocalState converts the store's tokens to the form returned by Lease.Token and appends the local waiters.
func (c *Client) addLocalState(info *LockInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	q := c.queues[info.Name]
	for i, holder := range info.Holders {
		var handOffs uint8
		if q != nil && q.hold != nil && q.hold.Owner == holder.Owner {
			handOffs = q.hold.handOffs
		}
		info.Holders[i].Token = token.Pack(holder.Token, handOffs)
	}
	for i := range info.Waiters {
		info.Waiters[i].Token = 0
	}
	if q == nil {
		return
	}
	info.Waiters = slices.Clone(info.Waiters)
	for _, w := range q.waiters {
		info.Waiters = append(info.Waiters, Contender{Label: w.label, Limit: 1, Age: driver.Now().Sub(w.arrived), TTL: w.ttl})
	}
}

// Break forcibly removes a holder or waiter from the named lock. Use [Client.Inspect] to find its owner. A
// daemon records the reason, which may be empty, in its audit log; other stores ignore it.
//
// A holder notices the loss at its next renewal, within about a third of its TTL. Until then it may run alongside
// the next holder, and only fencing tokens protect the resource.
//
// Break returns [ErrLost] if owner neither holds nor waits for the lock, and [ErrUnsupported] on stores without
// [StoreInfo.Break].
func (c *Client) Break(ctx context.Context, name, owner, reason string) error {
	info, err := c.Inspect(ctx, name)
	if err != nil {
		return err
	}
	contenders := slices.Concat(info.Holders, info.Waiters)
	i := slices.IndexFunc(contenders, func(c Contender) bool { return c.Owner == owner })
	if i < 0 || owner == "" {
		return c.wrap("break", name, fmt.Errorf("%w: no holder or waiter has owner %q", ErrLost, owner))
	}
	ctx, end, err := c.beginCall(ctx)
	if err != nil {
		return c.wrap("break", name, err)
	}
	defer end()
	request := &driver.BreakRequest{Name: c.opts.Prefix + name, Owner: owner, Limit: contenders[i].Limit, Reason: reason}
	return c.wrap("break", name, c.store.Break(ctx, request))
}
