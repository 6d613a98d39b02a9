package dsn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
)

// Dial connects to addr, and completes a TLS handshake unless config is nil. ServerName defaults to the host in addr.
// The context limits only the call to Dial. Unlike a connection from [tls.Dialer], the result reliably reports a
// rejected client certificate; see [KeepAlerts].
func Dial(ctx context.Context, dialer *net.Dialer, network, addr string, config *tls.Config) (net.Conn, error) {
	raw, err := dialer.DialContext(ctx, network, addr)
	if err != nil || config == nil {
		return raw, err
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName, _, _ = net.SplitHostPort(addr)
	}
	if dialer.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, dialer.Timeout)
		defer cancel()
	}
	conn := tls.Client(KeepAlerts(raw), config)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}

// KeepAlerts wraps a connection on which a client library is about to start TLS, so that a reset by the server is
// reported by the next Read rather than by Write.
//
// In TLS 1.3, the client finishes its handshake before the server has checked the client's certificate. A server that
// rejects it sends an alert and closes the connection. If the first request then fails with "broken pipe", the alert
// is never read, and a configuration error looks like an outage.
func KeepAlerts(raw net.Conn) net.Conn { return alertConn{raw} }

type alertConn struct{ net.Conn }

// NetConn returns the underlying connection, like [tls.Conn.NetConn].
func (c alertConn) NetConn() net.Conn { return c.Conn }

func (c alertConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, net.ErrClosed) {
		return n, err
	}
	// The connection is broken, so Read returns what has already arrived and then fails too.
	return len(p), nil
}
