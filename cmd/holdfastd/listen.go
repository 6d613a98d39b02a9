package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

// The replies to connections over the limit. Redis client libraries recognize the exact text.
const (
	httpRejection = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/problem+json\r\n" +
		"Retry-After: 1\r\nConnection: close\r\n\r\n" +
		`{"status":503,"title":"Service Unavailable","code":"refused",` +
		`"detail":"too many connections; see --max-connections"}`
	redisRejection = "-ERR max number of clients reached\r\n"
)

// listenConfig detects a failed client host within 25 seconds, which ends its waits and connection-scoped locks.
var listenConfig = net.ListenConfig{KeepAliveConfig: net.KeepAliveConfig{
	Enable: true, Idle: 10 * time.Second, Interval: 5 * time.Second, Count: 3,
}}

// listenAll opens a listener for each address. tlsConfig may be nil, and does not apply to Unix sockets.
func listenAll(
	ctx context.Context, o *options, addresses []string, tlsConfig *tls.Config, rejection string,
) (listeners []*listener, err error) {
	for _, address := range addresses {
		l := &listener{limit: o.maxConnections, rejection: rejection}
		if filepath.IsAbs(address) {
			l.Listener, err = listenUnix(ctx, address, os.FileMode(o.socketMode))
		} else {
			l.tlsConfig = tlsConfig
			l.Listener, err = listenConfig.Listen(ctx, "tcp", address)
		}
		if err != nil {
			return nil, err
		}
		if tcp, ok := l.Addr().(*net.TCPAddr); ok && !tcp.IP.IsLoopback() {
			if err := o.checkExposed(address); err != nil {
				return nil, err
			}
		}
		listeners = append(listeners, l)
	}
	return listeners, nil
}

// listenUnix creates a Unix socket, replacing a stale one. It briefly changes the process's umask.
func listenUnix(ctx context.Context, path string, mode os.FileMode) (net.Listener, error) {
	if conn, err := new(net.Dialer).DialContext(ctx, "unix", path); err == nil {
		_ = conn.Close()
		return nil, fmt.Errorf("another process is listening on %s", path)
	}
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == os.ModeSocket {
		_ = os.Remove(path)
	}
	// Calling Chmod afterwards would leave a window for other users to connect.
	previous := umask(int(os.ModePerm &^ mode))
	defer umask(previous)
	return listenConfig.Listen(ctx, "unix", path)
}

// A listener limits the number of open connections. It rejects the excess with a reply instead of making them wait.
type listener struct {
	net.Listener

	tlsConfig *tls.Config // nil for plaintext
	limit     int64
	rejection string
	open      atomic.Int64
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if errors.Is(err, errNotConnected) { // the client has already reset the connection
			continue
		}
		if err != nil {
			return nil, err
		}
		admitted := l.open.Load() < l.limit
		if admitted {
			l.open.Add(1)
			conn = &countedConn{Conn: conn, onClose: sync.OnceFunc(func() { l.open.Add(-1) })}
		}
		if l.tlsConfig != nil {
			conn = tls.Server(conn, l.tlsConfig)
		}
		if admitted {
			return conn, nil
		}
		go l.reject(conn)
	}
}

// reject reads the first request before replying. Otherwise the client might see only a connection reset.
func (l *listener) reject(conn net.Conn) {
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	_, _ = conn.Read(make([]byte, 16<<10))
	_, _ = conn.Write([]byte(l.rejection))
	_ = conn.Close()
}

// url returns the listener's URL, given the protocol's plaintext scheme.
func (l *listener) url(scheme string) string {
	switch {
	case l.Addr().Network() == "unix":
		scheme = "unix"
	case l.tlsConfig != nil:
		scheme += "s"
	}
	return scheme + "://" + l.Addr().String()
}

// A countedConn counts toward its listener's limit until it is closed.
type countedConn struct {
	net.Conn

	onClose func()
}

func (c *countedConn) Close() error {
	c.onClose()
	return c.Conn.Close()
}
