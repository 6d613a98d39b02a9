// Package socket configures the drivers' network connections.
package socket

import (
	"context"
	"errors"
	"net"
	"syscall"
)

// DialFunc has the signature of [net.Dialer.DialContext].
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// DiscardOnClose wraps dial so that closing a TCP or TLS connection discards its unacknowledged data.
//
// By default, the kernel keeps retransmitting for a minute or more after Close. An acquire that was abandoned during a
// partition could then arrive long after its cleanup, and block the lock for a TTL.
func DiscardOnClose(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		transport := conn
		for {
			wrapper, ok := transport.(interface{ NetConn() net.Conn })
			if !ok {
				break
			}
			transport = wrapper.NetConn()
		}
		if tcp, ok := transport.(*net.TCPConn); ok {
			_ = tcp.SetLinger(0)
		}
		return conn, err
	}
}

// IsReset reports whether err means that the peer reset the connection.
func IsReset(err error) bool {
	const wsaeconnreset = syscall.Errno(10054) // Windows never returns syscall.ECONNRESET
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, wsaeconnreset)
}
