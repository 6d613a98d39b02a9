package main

import (
	"context"
	"database/sql"
	"errors"
	"regexp"

	_ "github.com/go-sql-driver/mysql" // registers "mysql"
	_ "github.com/jackc/pgx/v5/stdlib" // registers "pgx"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
	"github.com/holdfast-go/holdfast/store/etcdlock"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
)

// A store is a kind of server to measure. To add one, append it to stores.
type store struct {
	name    string // on the command line
	modes   []string
	targets map[string]map[int]float64 // the largest acceptable gap in round trips, by mode and number of clients
	start   func() (*server, error)
}

// A server is a running store.
type server struct {
	title string // product and version
	addr  string
	open  func(ctx context.Context, relayAddr, mode string) (*holdfast.Client, error)
	close func()
}

var (
	sqlModes   = []string{"lease", "session"}
	sqlTargets = map[string]map[int]float64{"lease": {16: 3, 128: 4}}

	stores = []store{
		{"postgres", sqlModes, sqlTargets, startPostgres},
		{"mysql", sqlModes, sqlTargets, func() (*server, error) { return startMySQL(mysqltest.Start) }},
		{"mariadb", sqlModes, sqlTargets, func() (*server, error) { return startMySQL(mysqltest.StartMariaDB) }},
		{"etcd", []string{"lease"}, map[string]map[int]float64{"lease": {16: 1.6, 128: 2}}, startEtcd},
	}
)

func startEtcd() (*server, error) {
	c, err := etcdtest.Start(1)
	if err != nil {
		return nil, err
	}
	open := func(ctx context.Context, addr, _ string) (*holdfast.Client, error) {
		return etcdlock.Open(ctx, "etcd://"+addr, nil)
	}
	return &server{title: "etcd " + etcdtest.Version, addr: c.Nodes[0].Addr(), open: open, close: c.Close}, nil
}

func startPostgres() (*server, error) {
	s, err := pgtest.Start()
	if err != nil {
		return nil, err
	}
	version, err := sqlVersion("pgx", s.URL())
	if err != nil {
		s.Close()
		return nil, err
	}
	open := func(ctx context.Context, addr, mode string) (*holdfast.Client, error) {
		return pglock.Open(ctx, "postgres://postgres@"+addr+"/postgres?mode="+mode, nil)
	}
	return &server{title: "PostgreSQL " + version, addr: s.Addr(), open: open, close: s.Close}, nil
}

func startMySQL(start func(...string) (*mysqltest.Server, error)) (*server, error) {
	s, err := start()
	if err != nil {
		return nil, err
	}
	version, err := sqlVersion("mysql", s.DSN())
	if err != nil {
		s.Close()
		return nil, err
	}
	product := "MySQL "
	if s.MariaDB {
		product = "MariaDB "
	}
	open := func(ctx context.Context, addr, mode string) (*holdfast.Client, error) {
		return mysqllock.Open(ctx, "mysql://root@"+addr+"/test?mode="+mode, nil)
	}
	return &server{title: product + version, addr: s.Addr(), open: open, close: s.Close}, nil
}

func sqlVersion(driverName, dataSource string) (string, error) {
	db, err := sql.Open(driverName, dataSource)
	if err != nil {
		return "", err
	}
	var banner string
	err = db.QueryRow("SELECT version()").Scan(&banner)
	return regexp.MustCompile(`[0-9.]+`).FindString(banner), errors.Join(err, db.Close())
}
