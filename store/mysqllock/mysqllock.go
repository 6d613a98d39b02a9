// Package mysqllock keeps locks in MySQL 8 or MariaDB 10.11, or later.
//
//	locks, err := mysqllock.Open(ctx, "mysql://USER:PASSWORD@HOST/DATABASE", nil)
//
// For a program that has a *sql.DB already it is:
//
//	store, err := mysqllock.New(ctx, db)
//	locks, err := holdfast.New(store, nil)
package mysqllock

import (
	"context"
	"database/sql"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// The modes, which are how the server keeps locks. Clients that share names need the same mode.
const (
	byLease = "lease"   // a row with an expiry. Does everything, and needs no connection of its own
	byName  = "session" // GET_LOCK: free the moment its holder dies. Exclusive; a connection each
	byRow   = "row"     // SELECT … FOR UPDATE on a row for each name: the same
)

// New makes a store with mode=lease around a database of go-sql-driver/mysql, which stays open when the store is
// closed. It fails as [OpenStore] does, which has the other modes too: those need connections of their own.
func New(ctx context.Context, db *sql.DB) (driver.Store, error) {
	return (&database{DB: db, mode: byLease}).open(ctx)
}

// Open makes a client of the locks in the database at a URL. o may be nil. See [OpenStore].
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, o)
}

// OpenStore makes a store from a URL. It fails if the server does not answer within 10 seconds, is too old or
// read-only, or if the user lacks a right:
//
//	mysql://[USER:PASSWORD@]HOST[:3306]/DATABASE[?mode=lease|session|row]
//
// With mysqls it uses TLS. Other parameters are max_conns, password_file, password_env, ca, cert and key.
func OpenStore(ctx context.Context, url string) (driver.Store, error) {
	u := dsn.Parse(url, "3306", "mysql")
	login := u.Login()
	config := mysql.NewConfig()
	config.Net, config.DBName, config.TLS = "tcp", strings.TrimPrefix(u.Path, "/"), u.TLS()
	config.Logger, config.InterpolateParams, config.Timeout = &mysql.NopLogger{}, true, patience
	mode, conns := u.One("mode", byLease, byName, byRow), 64
	if mode == byLease {
		conns = 16
	}
	if text := u.Text("max_conns"); text != "" {
		var err error
		if conns, err = strconv.Atoi(text); err != nil || conns < 1 {
			u.Problem("max_conns must be a number from 1")
		}
	}
	if len(u.Hosts) > 1 {
		u.Problem("several hosts are not supported")
	}
	if config.DBName == "" && mode != byName {
		u.Problem("the database is missing: mysql://HOST/DATABASE")
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	config.Addr = u.Hosts[0]
	// A server that has vanished is noticed after 11 seconds, also by those who wait for its answer.
	alive := net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3}
	config.DialFunc = (&net.Dialer{KeepAliveConfig: alive}).DialContext
	d := &database{mode: mode, own: true}
	connect := func(_ context.Context, c *mysql.Config) (err error) {
		c.Params = d.settings()
		c.User, c.Passwd, err = login()
		return err
	}
	if err := config.Apply(mysql.BeforeConnect(connect)); err != nil {
		return nil, err
	}
	d.DB = sql.OpenDB(connector{config})
	d.SetMaxOpenConns(conns)
	d.SetMaxIdleConns(-1) // the settings of the first connections are for another TTL
	defer d.SetMaxIdleConns(conns)
	return d.open(ctx)
}
