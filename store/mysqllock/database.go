package mysqllock

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/once"
)

// Schema makes the tables, of which mode=lease uses the first and mode=row the second. A store makes its table when it
// is missing, if it may.
const Schema = lockSchema + rowSchema

const lockSchema = `CREATE TABLE IF NOT EXISTS holdfast_locks (
  name    VARBINARY(1024) NOT NULL PRIMARY KEY,
  owner   VARCHAR(64)     NOT NULL COMMENT 'a random id, of one acquire',
  label   VARCHAR(256)    NOT NULL COMMENT 'who holds the name',
  places  INT             NOT NULL COMMENT 'how many may hold it together; -1: any number; 0: it is free',
  token   BIGINT UNSIGNED NOT NULL COMMENT 'the fencing token: its time in microseconds since 1970',
  until   DATETIME(6)     NOT NULL COMMENT 'UTC',
  version BIGINT UNSIGNED NOT NULL,
  others  MEDIUMTEXT      NOT NULL COMMENT 'who also holds it, or waits for it'
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin;
`

const rowSchema = `CREATE TABLE IF NOT EXISTS holdfast_rows (
  name VARBINARY(1024) NOT NULL PRIMARY KEY
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
`

// patience bounds requests that do not tell a TTL.
const patience = 10 * time.Second

// The numbers of the server's errors that are handled.
const (
	errNoTable     = 1146
	errNoThread    = 1094
	errLockTimeout = 1205 // also of NOWAIT, in MariaDB
	errDeadlock    = 1213
	errRange       = 1690
	errNoWait      = 3572
)

func number(err error) uint16 {
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return e.Number
	}
	return 0
}

// database is what all modes share.
type database struct {
	*sql.DB
	own    bool // it was opened for us, with our settings
	mode   string
	schema string
	info   driver.Info
	ttl    atomic.Int64 // of the requests
}

// Info implements [driver.Store].
func (d *database) Info() driver.Info { return d.info }

// Results keeps the results of package once in the same database.
func (d *database) Results(ctx context.Context) (once.ResultStore, error) {
	return once.NewSQLStore(ctx, d.DB)
}

// Close implements [driver.Store].
func (d *database) Close() error {
	if d.own {
		_ = d.DB.Close() // tells of connections that were lost
	}
	return nil
}

// try makes a call that does everything by one statement. It makes the table if it is missing, and repeats the call
// if the server chose it as the victim of a deadlock.
func (d *database) try(ctx context.Context, limit time.Duration, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := call(ctx)
		switch number(err) {
		case errDeadlock:
		case errNoTable:
			if _, err := d.ExecContext(ctx, d.schema); err != nil {
				return fmt.Errorf("a table is missing, and making it failed: %w. An administrator can: %s",
					d.failure(err), strings.Join(strings.Fields(d.schema), " "))
			}
		default:
			return d.failure(err)
		}
		if !driver.SleepJitter(ctx, time.Millisecond) {
			return d.failure(ctx.Err())
		}
	}
}

// failure marks errors that may pass: those that are no answer, and answers of most classes.
func (d *database) failure(err error) error {
	if err == nil || errors.Is(err, driver.ErrUnavailable) || errors.Is(err, driver.ErrHeld) {
		return err
	}
	e, answered := errors.AsType[*mysql.MySQLError](err)
	switch p := d.Stats(); {
	case !answered && p.InUse >= p.MaxOpenConnections && p.MaxOpenConnections > 0:
		err = fmt.Errorf("all %d connections are in use, SetMaxOpenConns or max_conns allows more: %w", p.InUse, err)
	case answered && slices.Contains([]string{"22", "23", "28", "42"}, string(e.SQLState[:2])) &&
		!strings.Contains(e.Message, "max_user_connections"):
		return err
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
}
