// Package socket configures the drivers' network connections.
package socket

import (
	"crypto/tls"
	"net"
)

// DiscardOnClose makes closing a TCP or TLS connection discard its unacknowledged data. It does nothing if conn is nil
// or of another type.
//
// By default, the kernel keeps retransmitting for a minute or more after Close. An acquire that was abandoned during a
// partition could then arrive long after its cleanup, and block the lock for a TTL.
func DiscardOnClose(conn net.Conn) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
}
