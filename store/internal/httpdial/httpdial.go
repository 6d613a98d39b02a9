// Package httpdial opens connections for drivers that use package net/http.
//
// This package is not stable: a minor release may change it.
package httpdial

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

// A Dialer limits the handshakes that outlast the requests that started them. Use its Dial method as the DialContext of
// an [http.Transport], and pass each request through [WithOrigin]. The zero value is ready to use.
//
// Package http lets every handshake continue and uses the connection for a later request, which a slow network needs.
// But while a server is silent, each failed request would then leave a socket and its goroutines behind. A Dialer lets
// one handshake per second continue, and ends the others with their requests.
type Dialer struct {
	// Connect opens a connection. The default allows [netcall.ConnectTimeout] and applies [dsn.KeepAlerts].
	Connect func(ctx context.Context, network, addr string) (net.Conn, error)

	mu         sync.Mutex
	detachedAt driver.Instant // when the last handshake began that may continue
}

func (d *Dialer) connect(ctx context.Context, network, addr string) (net.Conn, error) {
	if d.Connect != nil {
		return d.Connect(ctx, network, addr)
	}
	conn, err := (&net.Dialer{Timeout: netcall.ConnectTimeout}).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return dsn.KeepAlerts(conn), nil
}

// An origin is the request that causes a dial. The dial's context has its values, but is not canceled with it.
type origin struct {
	ctx       context.Context
	connected atomic.Bool
}

type originKey struct{}

// WithOrigin returns a copy of request whose dials a [Dialer] can end.
func WithOrigin(request *http.Request) *http.Request {
	o := &origin{ctx: request.Context()}
	ctx := httptrace.WithClientTrace(context.WithValue(o.ctx, originKey{}, o), &httptrace.ClientTrace{
		TLSHandshakeDone: func(tls.ConnectionState, error) { o.connected.Store(true) },
		GotConn:          func(httptrace.GotConnInfo) { o.connected.Store(true) },
	})
	return request.WithContext(ctx)
}

// Dial connects to addr. It is safe for concurrent use.
func (d *Dialer) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	o, ok := ctx.Value(originKey{}).(*origin)
	if !ok {
		return d.connect(ctx, network, addr)
	}
	if d.tryDetach() {
		return d.connect(ctx, network, addr)
	}
	conn, err := d.connect(o.ctx, network, addr)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(o.ctx, func() {
		if !o.connected.Load() {
			_ = conn.Close()
		}
	})
	return conn, nil
}

// tryDetach reports whether a new handshake may outlast its request, and if so counts it.
func (d *Dialer) tryDetach() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := driver.Now()
	if d.detachedAt != 0 && now.Sub(d.detachedAt) < time.Second {
		return false
	}
	d.detachedAt = now
	return true
}
