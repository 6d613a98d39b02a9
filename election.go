package holdfast

import "context"

// LeaderPrefix is prepended to an election's name to form the name of its lock.
const LeaderPrefix = "leader/"

// Lead campaigns in the named election and calls fn once this client is the leader. The leader is the holder of the
// lock [LeaderPrefix] + name.
//
// If leadership is lost, fn's context is canceled, and Lead campaigns again after fn returns. If fn returns while
// still the leader, Lead resigns and returns fn's error. Lead also returns when ctx is done, the client is closed or
// the lock cannot be acquired, with the same errors as [Client.Do].
func (c *Client) Lead(
	ctx context.Context, name string, fn func(ctx context.Context) error, opts ...AcquireOption,
) error {
	for {
		lost, err := c.do(ctx, LeaderPrefix+name, fn, opts)
		if !lost || ctx.Err() != nil || c.callCtx.Err() != nil {
			return err
		}
	}
}

// Leader returns the current leader of the named election, or the zero Contender if there is none. Candidates can
// publish an address through their [Label]. Leader returns the same errors as [Client.Inspect].
func (c *Client) Leader(ctx context.Context, name string) (Contender, error) {
	info, err := c.Inspect(ctx, LeaderPrefix+name)
	if err != nil || len(info.Holders) == 0 {
		return Contender{}, err
	}
	return info.Holders[0], nil
}
