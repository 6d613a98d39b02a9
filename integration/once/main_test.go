// Package once_test shows packages once and fence on real servers: each example stands beside the naive version that
// fails. Processes are killed and stopped on the way.
package once_test

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
	"github.com/holdfast-go/holdfast/store/redislock"
)

// place is where a program has its locks, its results and perhaps its tables.
type place struct {
	*once.Runner
	server server // nil in a child
	url    string
	db     *sql.DB          // nil in Redis
	redis  *redislock.Store // nil elsewhere
}

// ttl is how long a killed process keeps its locks. A busy machine must not take living ones for dead.
const ttl = 5 * time.Second

func open(ctx context.Context, url string) (*place, error) {
	p, err := openTables(ctx, url)
	if err != nil {
		return nil, err
	}
	options := &holdfast.Options{TTL: ttl}
	switch {
	case p.redis != nil:
		p.Locks, err = holdfast.New(p.redis, options)
	case p.postgres():
		p.Locks, err = pglock.Open(ctx, url, options)
	default:
		p.Locks, err = mysqllock.Open(ctx, url, options)
	}
	return p, err
}

func (p *place) postgres() bool { return strings.HasPrefix(p.url, "postgres") }

// openTables has no locks, which once.Tx does not need.
func openTables(ctx context.Context, url string) (p *place, err error) {
	p = &place{url: url, Runner: &once.Runner{}}
	scheme, rest, _ := strings.Cut(url, "://")
	switch scheme {
	case "redis":
		store, err := redislock.OpenStore(ctx, url)
		if err != nil {
			return nil, err
		}
		p.redis, _ = store.(*redislock.Store)
		p.Results = p.redis
		return p, nil
	case "mysql":
		user, addr, _ := strings.Cut(rest, "@")
		addr, name, _ := strings.Cut(addr, "/")
		p.db, err = sql.Open("mysql", user+"@tcp("+addr+")/"+name)
	case "postgres":
		p.db, err = sql.Open("pgx", url)
	}
	if err != nil {
		return nil, err
	}
	p.db.SetMaxOpenConns(30)
	p.db.SetMaxIdleConns(30)
	p.Results, err = once.NewSQLStore(ctx, p.db)
	return p, err
}

func (p *place) close() {
	_ = p.Locks.Close()
	if p.db != nil {
		_ = p.db.Close()
	}
}

// sql writes the arguments of a statement as the database wants them: PostgreSQL numbers them.
func (p *place) sql(statement string) string {
	for i := 1; p.postgres() && strings.Contains(statement, "?"); i++ {
		statement = strings.Replace(statement, "?", "$"+strconv.Itoa(i), 1)
	}
	return statement
}

func (p *place) execute(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := p.db.ExecContext(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

// count gives a number that the database has.
func (p *place) count(t *testing.T, query string) (n int) {
	t.Helper()
	if err := p.db.QueryRowContext(t.Context(), query).Scan(&n); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return n
}

type server interface {
	URL() string
	Restart() error
}

// servers are started once, by name.
var servers = map[string]server{}

var cleanups []func()

func start() (err error) {
	mariadb, err1 := mysqltest.StartMariaDB("--innodb-flush-log-at-trx-commit=2")
	postgres, err2 := pgtest.Start("-c", "fsync=off")
	redis, err3 := redistest.Start("--appendonly", "yes", "--appendfsync", "always")
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	servers = map[string]server{"MariaDB": mariadb, "PostgreSQL": postgres, "Redis": redis}
	cleanups = []func(){mariadb.Close, postgres.Close, redis.Close}
	return nil
}

func TestMain(m *testing.M) {
	if role := os.Getenv("HOLDFAST_TEST_ROLE"); role != "" {
		if err := play(role); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	code := 1
	if err := start(); err != nil {
		fmt.Println(err)
	} else {
		code = m.Run()
	}
	for _, cleanup := range cleanups {
		cleanup()
	}
	os.Exit(code)
}

var databases atomic.Int64

// empty gives the URL of a new database, so that tests can run several times.
func empty(t *testing.T, s server) string {
	if redis, ok := s.(*redistest.Server); ok {
		if _, err := redis.Do("FLUSHALL"); err != nil {
			t.Fatal(err)
		}
		return s.URL()
	}
	p, err := openTables(t.Context(), s.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer p.db.Close()
	name := fmt.Sprint("test", databases.Add(1))
	p.execute(t, "CREATE DATABASE "+name)
	return s.URL()[:strings.LastIndex(s.URL(), "/")+1] + name
}

// each runs a test in each place that has tables, or in all.
func each(t *testing.T, tables bool, test func(t *testing.T, p *place)) {
	for name, s := range servers {
		if tables && name == "Redis" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			p, err := open(t.Context(), empty(t, s))
			if err != nil {
				t.Fatal(err)
			}
			p.server = s
			t.Cleanup(p.close)
			test(t, p)
		})
	}
}

// child is another process.
type child struct {
	*exec.Cmd
	in  io.WriteCloser
	out *bufio.Scanner
}

// spawn starts a process that plays a role, and returns when it says that it is ready.
func spawn(t *testing.T, role string, p *place, env ...string) *child {
	t.Helper()
	c := &child{Cmd: exec.Command(os.Args[0])}
	c.Env = append(os.Environ(), "HOLDFAST_TEST_ROLE="+role, "HOLDFAST_TEST_URL="+p.url)
	c.Env = append(c.Env, env...)
	c.Stderr = os.Stderr
	in, err1 := c.StdinPipe()
	out, err2 := c.StdoutPipe()
	if err := errors.Join(err1, err2, c.Start()); err != nil {
		t.Fatal(err)
	}
	c.in, c.out = in, bufio.NewScanner(out)
	if !c.out.Scan() || c.out.Text() != "ready" {
		c.kill()
		t.Fatalf("%s: %q", role, c.out.Text())
	}
	return c
}

func (c *child) kill() {
	_ = c.Process.Kill()
	_ = c.Wait()
}

// play is the main function of a child.
func play(role string) error {
	start := open
	if strings.HasPrefix(role, "consume") {
		start = openTables
	}
	p, err := start(context.Background(), os.Getenv("HOLDFAST_TEST_URL"))
	if err != nil {
		return err
	}
	return roles[role](context.Background(), p)
}

var roles = map[string]func(ctx context.Context, p *place) error{
	"consume":        consume,
	"consumeNaively": consumeNaively,
	"work":           work,
	"hold":           hold,
}
