// Package pglock keeps locks in PostgreSQL 14 or later, in one of two modes: [Lease] or [Session].
//
//	locks, err := pglock.Open(ctx, "postgres://user:password@host/database", nil)
//
// For a program that has a pool already it is:
//
//	store, err := pglock.New(ctx, pool, pglock.Lease)
//	locks, err := holdfast.New(store, nil)
package pglock

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// Mode is how a store keeps its locks.
type Mode string

// The modes. The documentation says when to take which.
const (
	Lease   Mode = "lease"   // rows of a table, which run out
	Session Mode = "session" // advisory locks, each on a connection of its own
)

// maxConns is how many connections a store may have.
var maxConns = map[Mode]int32{Lease: 16, Session: 64}

// New makes a store that connects as pool does, and fails if the server does not answer or cannot keep locks. It has
// connections of its own, at most 16, or 64 with [Session]: a program that has used up its pool must not lose locks.
func New(ctx context.Context, pool *pgxpool.Pool, mode Mode) (driver.Store, error) {
	config := pool.Config()
	config.MaxConns, config.MinConns, config.MinIdleConns = maxConns[mode], 0, 0
	return open(ctx, config, mode)
}

// Open makes a client of the locks in the database at a URL. o may be nil. See [OpenStore].
func Open(ctx context.Context, rawURL string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, rawURL)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore makes a store from a URL, and fails if the server does not answer or cannot keep locks:
//
//	postgres://[USER:PASSWORD@]HOST[:5432],…[/DATABASE][?mode=lease|session]
//
// Of several hosts it uses the primary. Other parameters are max_conns, password_file, password_env, tls, ca, cert
// and key.
func OpenStore(ctx context.Context, rawURL string) (driver.Store, error) {
	u := dsn.Parse(rawURL, "5432", "postgres", "postgresql")
	login, secure := u.Login(), u.TLS()
	mode := Mode(u.One("mode", string(Lease), string(Session)))
	conns := maxConns[mode]
	if text := u.Text("max_conns"); text != "" {
		if _, err := fmt.Sscan(text, &conns); err != nil || conns < 2 {
			u.Problem("max_conns must be a number from 2 on")
		}
	}
	if u.Text("sslmode") != "" {
		u.Problem("write tls=true or tls=false in place of sslmode")
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	plain := url.URL{
		Scheme: "postgres", Host: strings.Join(u.Hosts, ","), Path: u.Path,
		RawQuery: "sslmode=disable&application_name=holdfast&connect_timeout=10",
	}
	if len(u.Hosts) > 1 {
		plain.RawQuery += "&target_session_attrs=primary"
	}
	config, err := pgxpool.ParseConfig(plain.String())
	if err != nil {
		return nil, err
	}
	config.MaxConns, config.MaxConnIdleTime = conns, time.Minute
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		user, password, err := login()
		c.User, c.Password = cmp.Or(user, c.User), cmp.Or(password, c.Password)
		return err
	}
	c := config.ConnConfig
	// A connection on which somebody waits must notice that the server's host is gone.
	alive := net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 3 * time.Second, Count: 3}
	c.DialFunc = (&net.Dialer{KeepAliveConfig: alive}).DialContext
	if secure != nil {
		c.TLSConfig = named(secure, c.Host)
		for _, f := range c.Fallbacks {
			f.TLSConfig = named(secure, f.Host)
		}
	}
	return open(ctx, config, mode)
}

func named(c *tls.Config, host string) *tls.Config {
	c = c.Clone()
	c.ServerName = host
	return c
}
