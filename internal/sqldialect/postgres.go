package sqldialect

import (
	_ "embed" // for DefaultSchemaSQL
	"fmt"

	"github.com/holdfast-go/holdfast/driver"
)

// DefaultSchemaSQL returns the PostgreSQL schema to use if the connection string has no schema parameter, or NULL if it
// cannot choose, and the schemas with a lock table among which it has chosen.
//
//go:embed default_schema.sql
var DefaultSchemaSQL string

// LockInstallSQL makes a PostgreSQL transaction the only one that may create Holdfast's tables. Clients that start
// together thus agree on one schema, if each looks for the tables again in a later statement, at READ COMMITTED.
const LockInstallSQL = `SET LOCAL idle_in_transaction_session_timeout = '5s';
	SET LOCAL lock_timeout = 0;
	SELECT pg_advisory_xact_lock(1752132708, 0)`

// ServerIsWritable is a condition that tells why a PostgreSQL session is read-only. It holds if the cause is a setting
// of the session, its user or its database, so that other sessions may still be writing.
const ServerIsWritable = `(SELECT NOT pg_is_in_recovery()
		AND (reset_val = 'off' OR source IN ('client', 'user', 'database', 'database user'))
	FROM pg_settings WHERE name = 'default_transaction_read_only')`

// ErrReadOnlySession is the refusal of a connection that may not write, although its server does.
var ErrReadOnlySession = fmt.Errorf("%w: the connection is read-only, although its server is not (turn off "+
	"default_transaction_read_only, or on MySQL transaction_read_only, for this session, user and database)",
	driver.ErrRefused)
