// Package mysqllock stores distributed locks in MySQL 8.0 or later, or MariaDB 10.11 or later.
//
// Use [Open] to connect by URL, or [New] to share an existing *sql.DB. The URL's mode parameter selects one of three
// implementations:
//
//   - lease, the default, keeps each lock's queue in a table row. It supports every feature of package holdfast and
//     needs only a few connections.
//   - session uses GET_LOCK. Locks are exclusive, each holder and waiter occupies a connection, and a lock is freed as
//     soon as its connection closes.
//   - row behaves like session but uses SELECT FOR UPDATE, so lock names are scoped to a database.
//
// The modes do not see each other's locks, so all clients of a lock must use the same mode.
package mysqllock

import (
	"context"
	"database/sql"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

const (
	modeLease   = "lease"
	modeSession = "session"
	modeRow     = "row"
)

// Schema contains the CREATE TABLE statements for the lease and row modes, each terminated by a semicolon and a
// newline. A store creates its missing tables itself if the user has the CREATE privilege.
const Schema = leaseSchema + rowSchema

// Open returns a client for the store at url. The options may be nil. See [OpenStore] for the URL and the errors.
func Open(ctx context.Context, url string, opts *holdfast.Options) (*holdfast.Client, error) {
	store, err := OpenStore(ctx, url)
	if err != nil {
		return nil, err
	}
	return holdfast.New(store, opts)
}

// OpenStore connects to the server at url, checks its configuration, and creates any missing tables. It accepts URLs
// and go-sql-driver/mysql data source names:
//
//	mysql://USER:PASSWORD@HOST:3306/DATABASE?mode=session&ssl-mode=VERIFY_IDENTITY
//	mysql://USER:PASSWORD@localhost/DATABASE?socket=/run/mysqld/mysqld.sock
//	USER:PASSWORD@tcp(HOST:3306)/DATABASE?tls=true
//
// The page docs/stores/mysql.md lists every form and parameter.
//
// OpenStore returns [driver.ErrInvalid] for a malformed URL, [driver.ErrUnavailable] if the server is read-only or
// does not respond within 10 seconds, and [driver.ErrUnsupported] if the server is too old or its replication
// topology is unsafe for the mode.
func OpenStore(ctx context.Context, url string) (driver.Store, error) {
	c, err := parseURL(url)
	if err != nil {
		return nil, err
	}
	poolSize := c.maxConns
	if c.mode != modeLease {
		poolSize += spareConns
	}
	db := sql.OpenDB(&connector{config: c})
	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)

	var store driver.Store
	if d := (&database{db: db, ownsDB: true, mode: c.mode}); c.mode == modeLease {
		store, err = newLeaseStore(ctx, d)
	} else {
		store, err = newSessionStore(ctx, d, c.maxConns)
	}
	if err != nil {
		_ = db.Close()
	}
	return store, err
}

// New returns a lease-mode store that uses db, which must come from go-sql-driver/mysql and have autocommit enabled.
// It performs the same checks as [OpenStore]. Closing the store does not close db.
//
// The pool needs spare capacity, because a lock is lost if its renewal cannot get a connection in time. When the
// server becomes read-only or stops responding, the store closes the pool's idle connections in order to reach the
// new primary.
func New(ctx context.Context, db *sql.DB) (driver.Store, error) {
	return newLeaseStore(ctx, &database{db: db, mode: modeLease})
}
