package kubelock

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
)

// A dialer limits the handshakes that outlast the requests that started them.
//
// Package http lets every handshake continue and uses the connection for a later request, which a slow network needs.
// But while a server is silent, each failed request would then leave a socket and its goroutines behind. A dialer lets
// one handshake per second continue, and ends the others with their requests.
type dialer struct {
	connect func(ctx context.Context, network, addr string) (net.Conn, error)

	mu         sync.Mutex
	detachedAt driver.Instant // when the last handshake began that may continue
}

// connect is the default for dialer.connect.
func connect(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: driver.ConnectTimeout}).DialContext(ctx, network, addr)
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

// withOrigin returns a copy of request whose dials a dialer can end.
func withOrigin(request *http.Request) *http.Request {
	o := &origin{ctx: request.Context()}
	ctx := httptrace.WithClientTrace(context.WithValue(o.ctx, originKey{}, o), &httptrace.ClientTrace{
		TLSHandshakeDone: func(tls.ConnectionState, error) { o.connected.Store(true) },
		GotConn:          func(httptrace.GotConnInfo) { o.connected.Store(true) },
	})
	return request.WithContext(ctx)
}

func (d *dialer) dial(ctx context.Context, network, addr string) (net.Conn, error) {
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
func (d *dialer) tryDetach() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := driver.Now()
	if d.detachedAt != 0 && now.Sub(d.detachedAt) < time.Second {
		return false
	}
	d.detachedAt = now
	return true
}
