// Package goredislock keeps locks in Redis or Valkey through the program's own client of go-redis:
//
//	locks, err := holdfast.New(goredislock.New(client), nil)
package goredislock

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/redislock"
)

// New makes a store around a client of one server, Sentinel or a Cluster, but not a Ring. The client stays open
// when the store is closed.
func New(c redis.UniversalClient) *redislock.Store {
	_, cluster := c.(*redis.ClusterClient)
	return redislock.NewFromAdapter(client{c}, cluster)
}

type client struct{ redis.UniversalClient }

// once is a command that go-redis does not repeat by itself: the first time may have arrived.
type once struct{ *redis.Cmd }

func (once) NoRetry() bool { return true }

func (c client) Do(ctx context.Context, _ int, commands ...[]string) []any {
	cmds := make([]once, len(commands))
	for i, words := range commands {
		args := make([]any, len(words))
		for j, word := range words {
			args[j] = word
		}
		cmds[i] = once{redis.NewCmd(ctx, args...)}
	}
	if len(cmds) == 1 {
		_ = c.Process(ctx, cmds[0]) // the command has the error
	} else {
		pipe := c.Pipeline()
		for _, cmd := range cmds {
			_ = pipe.Process(ctx, cmd)
		}
		_, _ = pipe.Exec(ctx)
	}
	replies := make([]any, len(cmds))
	for i, cmd := range cmds {
		value, err := cmd.Result()
		if replies[i] = value; err != nil && !errors.Is(err, redis.Nil) {
			replies[i] = answer(err)
		}
	}
	return replies
}

// answer marks an error that is not an answer of the server.
func answer(err error) error {
	if e := redis.Error(nil); errors.As(err, &e) {
		return err
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
}

func (c client) Subscribe(ctx context.Context, channel string, ready func(), message func(string)) error {
	sub := c.UniversalClient.Subscribe(ctx, channel)
	defer sub.Close() //nolint:errcheck // nothing is lost
	defer context.AfterFunc(ctx, func() { _ = sub.Close() })()
	if _, err := sub.Receive(ctx); err != nil {
		return answer(err)
	}
	ready()
	for m := range sub.ChannelWithSubscriptions() {
		switch m := m.(type) {
		case *redis.Subscription:
			ready() // after a connection was lost
		case *redis.Message:
			message(m.Payload)
		}
	}
	return nil
}

func (c client) Nodes(ctx context.Context) (nodes []redislock.Client, err error) {
	cluster, ok := c.UniversalClient.(*redis.ClusterClient)
	if !ok {
		return nil, nil
	}
	var mu sync.Mutex
	err = cluster.ForEachMaster(ctx, func(_ context.Context, node *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		nodes = append(nodes, client{node})
		return nil
	})
	return nodes, err
}

func (client) Close() {}
