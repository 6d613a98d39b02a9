package memcachelock

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
	"github.com/holdfast-go/holdfast/internal/socket"
)

const maxIdleConns = 64

// Open connects to the memcached server at url and returns a lock client. The options may be nil. See [OpenStore] for
// the URL format and errors, and the package documentation for the faults that can produce two holders.
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore connects to the memcached server at url, which has one of these forms:
//
//	memcached://[USER:PASSWORD@]HOST[:11211]
//	memcached+unix://[USER:PASSWORD@]/PATH
//
// The scheme memcacheds uses TLS, and memcache is a synonym for memcached. The parameters are tls, ca, cert, key,
// password_file and password_env, as described in package dsn, and timeout and connect_timeout, which can shorten the
// 3-second limit on each call.
//
// OpenStore acquires and releases a test lock. It returns [driver.ErrInvalid] for a malformed URL,
// [driver.ErrUnavailable] if the server does not respond, and [driver.ErrUnsupported] if the server has CAS disabled.
func OpenStore(ctx context.Context, url string) (driver.Store, error) {
	e, err := parseURL(url)
	if err != nil {
		return nil, err
	}
	c := memcache.NewFromSelector(e)
	c.DialContext, c.Timeout, c.MaxIdleConns = e.dial, e.timeout, maxIdleConns
	s := New(c, e)
	r := &driver.Request{
		Name: "check/" + rand.Text(), Owner: driver.NewOwner(), TTL: driver.DefaultTTL, Limit: driver.ExclusiveLimit,
	}
	h, err := s.Acquire(ctx, r)
	if err == nil {
		err = s.Release(ctx, h, 0)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// An endpoint is a single server. It implements net.Addr and memcache.ServerSelector and, unlike memcache.ServerList,
// resolves the host name for every new connection.
type endpoint struct {
	network, address        string
	tls                     *tls.Config
	login                   func() (user, password string, err error)
	timeout, connectTimeout time.Duration
}

func parseURL(url string) (*endpoint, error) {
	u := dsn.Parse(url, "11211", "memcached", "memcached+unix", "memcache")
	e := &endpoint{
		tls: u.TLS(), login: u.Credentials(),
		timeout: cmp.Or(u.Duration("timeout", 0), driver.RequestTimeout), connectTimeout: u.Duration("connect_timeout", 0),
	}
	if len(u.Hosts) > 1 {
		u.Errorf("multiple hosts are not supported; choose one server for locks")
	}
	switch hasPath := u.Path != "" && u.Path != "/"; {
	case u.Scheme == "memcached+unix":
		e.network, e.address = "unix", u.Path
		if !hasPath {
			u.Errorf("the socket path is missing")
		}
		if e.tls != nil {
			u.Errorf("memcached does not support TLS on a Unix socket")
		}
	case hasPath:
		u.Errorf("a path is not supported; use memcached+unix:///PATH for a Unix socket")
	case len(u.Hosts) == 1:
		e.network, e.address = "tcp", u.Hosts[0]
	}
	return e, u.Err()
}

func (e *endpoint) Network() string                     { return e.network }
func (e *endpoint) String() string                      { return e.address }
func (e *endpoint) PickServer(string) (net.Addr, error) { return e, nil }
func (e *endpoint) Each(f func(net.Addr) error) error   { return f(e) }

func (e *endpoint) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: e.connectTimeout}
	dial := dialer.DialContext
	if e.tls != nil {
		dial = (&tls.Dialer{NetDialer: dialer, Config: e.tls}).DialContext
	}
	conn, err := socket.DiscardOnClose(dial)(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if err := e.authenticate(ctx, conn); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// authenticate logs in if the URL has credentials. In the text protocol, a login is a set command whose value is the
// user and password (see "Authentication" in memcached's protocol.txt). The negative expiration keeps a server without
// authentication from storing them.
func (e *endpoint) authenticate(ctx context.Context, conn net.Conn) error {
	user, password, err := e.login()
	if err != nil || user+password == "" {
		return err
	}
	credentials := user + " " + password
	reply, err := roundTrip(ctx, conn, fmt.Sprintf("set holdfast-login 0 -1 %d\r\n%s", len(credentials), credentials))
	if err == nil && reply != "STORED" {
		return fmt.Errorf("%w: check the user and password", errAuth)
	}
	return err
}
