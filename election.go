package holdfast

import (
	"context"
	"errors"
)

const leaderPrefix = "leader/"

// Lead runs fn while this process leads the election name: while it holds the lock "leader/NAME". If the lock
// is lost, the ctx of fn ends, and when fn has returned Lead stands for election again. Otherwise Lead
// returns when fn does, with its error, and when ctx ends.
func (c *Client) Lead(ctx context.Context, name string, fn func(ctx context.Context) error, opts ...AcquireOption) error {
	for {
		lost := false
		err := c.Do(ctx, leaderPrefix+name, func(ctx context.Context) error {
			err := fn(ctx)
			lost = errors.Is(context.Cause(ctx), ErrLost)
			return err
		}, opts...)
		if !lost || ctx.Err() != nil {
			return err
		}
	}
}

// Leader tells who leads the election name. The Party is empty if nobody does.
func (c *Client) Leader(ctx context.Context, name string) (Contender, error) {
	r, err := c.Inspect(ctx, leaderPrefix+name)
	if err != nil || len(r.Holders) == 0 {
		return Contender{}, err
	}
	return r.Holders[0], nil
}
