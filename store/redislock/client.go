package redislock

import (
	"context"
	"errors"
	"fmt"

	"github.com/redis/rueidis"

	"github.com/holdfast-go/holdfast/driver"
)

// Client is what the store needs of a client of Redis. It may overrun its contexts, but it must not repeat a
// command that may have arrived. Errors that are not an answer of the server match [driver.ErrUnavailable].
type Client interface {
	// Do sends commands in one go and gives their replies in order. If keys is not 0, each command has so many
	// keys from its fourth word on, all of one slot. Replies are int64, string, []any, nil, or an error.
	Do(ctx context.Context, keys int, commands ...[]string) []any

	// Subscribe calls ready when the server has confirmed the subscription, also a repeated one, and message
	// with what is published to the channel. It returns when the subscription is lost or ctx ends.
	Subscribe(ctx context.Context, channel string, ready func(), message func(string)) error

	// Nodes gives the servers of a Cluster, at least all masters. Otherwise it gives nil.
	Nodes(ctx context.Context) ([]Client, error)

	Close()
}

// client is a Client of rueidis.
type client struct {
	rueidis.Client
	own bool // Close closes it
}

func (c client) Do(ctx context.Context, keys int, commands ...[]string) []any {
	built := make(rueidis.Commands, len(commands))
	for i, words := range commands {
		if keys == 0 {
			built[i] = c.B().Arbitrary(words...).Build()
		} else {
			built[i] = c.B().Arbitrary(words[:3]...).Keys(words[3 : 3+keys]...).Args(words[3+keys:]...).Build()
		}
	}
	if len(built) == 1 {
		return []any{reply(c.Client.Do(ctx, built[0]))}
	}
	replies := make([]any, len(built))
	for i, r := range c.DoMulti(ctx, built...) {
		replies[i] = reply(r)
	}
	return replies
}

func reply(r rueidis.RedisResult) any {
	value, err := r.ToAny()
	if err != nil && !rueidis.IsRedisNil(err) {
		return answer(err)
	}
	return value
}

// answer marks an error that is not an answer of the server.
func answer(err error) error {
	if e := (*rueidis.RedisError)(nil); err == nil || errors.As(err, &e) {
		return err
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
}

func (c client) Subscribe(ctx context.Context, channel string, ready func(), message func(string)) error {
	ctx = rueidis.WithOnSubscriptionHook(ctx, func(s rueidis.PubSubSubscription) {
		if s.Kind == "subscribe" {
			ready()
		}
	})
	subscribe := c.B().Subscribe().Channel(channel).Build()
	return answer(c.Receive(ctx, subscribe, func(m rueidis.PubSubMessage) { message(m.Message) }))
}

func (c client) Nodes(context.Context) (nodes []Client, err error) {
	if c.Mode() == rueidis.ClientModeCluster {
		for _, node := range c.Client.Nodes() {
			nodes = append(nodes, client{node, false})
		}
	}
	return nodes, nil
}

func (c client) Close() {
	if c.own {
		c.Client.Close()
	}
}
