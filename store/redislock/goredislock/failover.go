package goredislock

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver/retry"
)

// sentinelAddr is what go-redis puts in place of the address of a client that asks the sentinels for it.
const sentinelAddr = "FailoverClient"

// failoverPollInterval is far below the pause that a primary makes once its replica has been promoted.
const failoverPollInterval = 5 * time.Second

// A follower closes the connections to a former primary. go-redis does that only for the application's own pool, and
// lends others no more than its dialer, which asks the sentinels for each connection.
type follower struct {
	dialPrimary dialFunc

	mu    sync.Mutex
	conns map[net.Conn]struct{}
}

func (f *follower) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := f.dialPrimary(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for other := range f.conns {
		if other.RemoteAddr().String() != conn.RemoteAddr().String() {
			_ = other.Close() // its requests fail, and are retried
			delete(f.conns, other)
		}
	}
	f.conns[conn] = struct{}{}
	return keepSocket(conn, followedConn{conn, f}), nil
}

// poll finds out where a new connection leads, until ctx is done.
func (f *follower) poll(ctx context.Context) {
	for retry.Sleep(ctx, failoverPollInterval) {
		if conn, err := f.dial(ctx, "tcp", sentinelAddr); err == nil {
			_ = conn.Close()
		}
	}
}

type followedConn struct {
	net.Conn
	follower *follower
}

func (c followedConn) Close() error {
	c.follower.mu.Lock()
	delete(c.follower.conns, c.Conn)
	c.follower.mu.Unlock()
	return c.Conn.Close()
}
