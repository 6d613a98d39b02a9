package memcachelock

import (
	"context"
	"net"
	"sync"
)

// A dialer lets a slow handshake outlast the command that needed it, and gives the connection to a later command.
// Otherwise a network on which a handshake takes longer than the request timeout would never get a connection.
type dialer struct {
	connect func(context.Context) (net.Conn, error)
	ctx     context.Context // canceled by close
	cancel  context.CancelFunc

	mu    sync.Mutex
	spare net.Conn // a connection that came too late; may be nil
}

func newDialer(connect func(context.Context) (net.Conn, error)) *dialer {
	d := &dialer{connect: connect}
	d.ctx, d.cancel = context.WithCancel(context.Background())
	return d
}

// dial has the signature of [net.Dialer.DialContext].
func (d *dialer) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	if conn := d.takeSpare(); conn != nil {
		return conn, nil
	}
	type result struct {
		conn net.Conn
		err  error
	}
	done := make(chan result)
	go func() {
		conn, err := d.connect(d.ctx)
		select {
		case done <- result{conn, err}:
		case <-ctx.Done():
			if err == nil {
				d.keep(conn)
			}
		}
	}()
	select {
	case r := <-done:
		return r.conn, r.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (d *dialer) takeSpare() net.Conn {
	d.mu.Lock()
	defer d.mu.Unlock()
	conn := d.spare
	d.spare = nil
	return conn
}

func (d *dialer) keep(conn net.Conn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.spare != nil || d.ctx.Err() != nil {
		_ = conn.Close()
		return
	}
	d.spare = conn
}

func (d *dialer) close() {
	d.cancel()
	if conn := d.takeSpare(); conn != nil {
		_ = conn.Close()
	}
}
