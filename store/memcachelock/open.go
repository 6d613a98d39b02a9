package memcachelock

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"net"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// Open makes a client of the locks in the memcached at a URL. o may be nil. Two may have a lock after a restart of the
// server or when its memory is full (class D). See [OpenStore].
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore makes a store of class D from a URL, and fails if the server does not answer or refuses a lock:
//
//	memcached://HOST[:11211]
//
// With memcacheds it uses TLS. Parameters are ca, cert and key.
func OpenStore(ctx context.Context, url string) (driver.Store, error) {
	u := dsn.Parse(url, "11211", "memcached")
	secure := u.TLS()
	if len(u.Hosts) > 1 {
		u.Problem("several hosts are not supported")
	}
	if u.Path != "" && u.Path != "/" {
		u.Problem("nothing may follow the host but parameters")
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	client := memcache.NewFromSelector(server(u.Hosts[0]))
	client.Timeout, client.MaxIdleConns = time.Second, 64
	if secure != nil {
		client.DialContext = (&tls.Dialer{Config: secure}).DialContext
	}
	s := New(client)
	h, err := s.Acquire(ctx, &driver.Request{Name: "check/" + rand.Text(), Owner: rand.Text(), TTL: 10 * time.Second})
	if err == nil {
		err = s.Release(ctx, h, 0)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// server is HOST:PORT, the one server of a client. Its name is looked up for each connection.
type server string

func (s server) Network() string                     { return "tcp" }
func (s server) String() string                      { return string(s) }
func (s server) PickServer(string) (net.Addr, error) { return s, nil }
func (s server) Each(f func(net.Addr) error) error   { return f(s) }
