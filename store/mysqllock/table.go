package mysqllock

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

const leaseSchema = `CREATE TABLE IF NOT EXISTS holdfast_locks (
  name      VARBINARY(1024) NOT NULL PRIMARY KEY,
  token     BIGINT          NOT NULL COMMENT 'the latest fencing token',
  last_used INT             NOT NULL COMMENT 'Unix time in minutes',
  queue     LONGBLOB        NOT NULL COMMENT 'holders and waiters in arrival order, one per line',
  INDEX holdfast_locks_last_used (last_used)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
`

const (
	microsPerMinute = 60_000_000

	// retentionMinutes is how long the row of a free lock is kept. Until then its token, rather than the clock alone,
	// guarantees that the next token is larger.
	retentionMinutes = 10

	// maxEdits limits how many entries a statement changes in one row, because each edit nests another REPLACE.
	maxEdits = 100

	// pageSize is the number of rows that a listing or a sweep reads at a time.
	pageSize = 500
)

// A table runs the statements of the lease mode on one connection.
//
// Each write is a single autocommit statement, so a slow or paused client never holds a row lock. Each write also
// edits the queue in place, depending only on the entries it changes, so contenders do not force each other to retry.
type table struct {
	conn *sql.Conn
	name string // quoted and qualified
}

// write runs a statement and returns the number of affected rows and the value passed to LAST_INSERT_ID.
func (t table) write(ctx context.Context, statement string) (affected, id int64, err error) {
	result, err := t.conn.ExecContext(ctx, statement)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w (if the server is up, the lock table may be locked by a dump; %s)", err, dumpRemedy)
	}
	if err != nil {
		return 0, 0, err
	}
	affected, _ = result.RowsAffected() // the driver returns no errors from these
	id, _ = result.LastInsertId()
	return affected, id, nil
}

// join appends an entry for r and returns its token if the lock can be granted immediately. Otherwise it queues r
// only if r.Wait is set, and reports whether it did. It never adds a second entry for an owner.
//
// The statement cannot compute the smallest limit in the queue. It grants the lock only if every limit there equals
// that of r or of an entry in seen, so a mix of limits takes a second call.
func (t table) join(ctx context.Context, r *driver.Request, seen []entry) (token uint64, queued bool, err error) {
	limit := r.Limit
	prefix := literal(entryPrefix(r.Owner, 0))
	suffix := literal(fmt.Sprintf(" %d%s%s", micros(r.TTL), limitMarker(limit), r.Label))
	newEntry := func(token string) string {
		return fmt.Sprintf("%s, %s, ' ', %s + %d, %s", prefix, token, nowSQL, micros(r.TTL), suffix)
	}
	absent := "LOCATE(" + prefix + ", queue) = 0"
	granted := "LENGTH(queue) = 0"
	if !r.Exclusive() {
		granted = absent + " AND " + admitsSQL(limit, seen)
	}
	appended := granted
	if r.Wait {
		appended = absent
	}

	// LAST_INSERT_ID carries the token, or 0, back to the client. The assignments take effect from left to right.
	affected, id, err := t.write(ctx, fmt.Sprintf(`INSERT INTO %[1]s (name, token, last_used, queue)
		SELECT %[2]s, LAST_INSERT_ID(%[3]s), %[3]s DIV %[4]d, CONCAT(%[5]s) FROM DUAL WHERE %[6]s
		ON DUPLICATE KEY UPDATE
			token = IF(%[7]s, GREATEST(token + 1, %[3]s), token),
			last_used = GREATEST(last_used, token DIV %[4]d) + 0 * LAST_INSERT_ID(IF(%[8]s, token, 0)),
			queue = IF(%[7]s, CONCAT(queue, %[9]s), queue)`,
		t.name, literal(r.Name), nowSQL, microsPerMinute, newEntry(nowSQL), writableSQL, appended, granted,
		newEntry("token")))
	if affected == 0 {
		return 0, false, err
	}
	return uint64(id), affected == 2, nil // an updated row counts twice
}

// admitsSQL returns a condition that holds if the queue has room for another holder, and contains no limits other
// than limit and those in seen.
func admitsSQL(limit int, seen []entry) string {
	limits := map[int]bool{limit: true}
	for _, e := range seen {
		limits[e.limit] = true
	}
	unknown, smallest := "queue", math.MaxInt32
	for n := range limits {
		unknown = "REPLACE(" + unknown + ", " + literal(limitMarker(n)) + ", x'')"
		if n > 0 {
			smallest = min(smallest, n)
		}
	}
	return fmt.Sprintf("LOCATE(x'09', %s) = 0 AND LENGTH(queue) - LENGTH(REPLACE(queue, x'0a', x'')) < %d",
		unknown, smallest)
}

// leave removes the entry of h unless it has expired, and reports whether it did.
func (t table) leave(ctx context.Context, h *driver.Hold) (bool, error) {
	start := "LOCATE(" + literal(entryPrefix(h.Owner, h.Token)) + ", queue)"
	line := "SUBSTRING_INDEX(SUBSTRING(queue, " + start + "), x'0a', 2)"
	expiry := "CAST(SUBSTRING_INDEX(SUBSTRING_INDEX(" + line + ", ' ', 3), ' ', -1) AS SIGNED)"
	affected, _, err := t.write(ctx, fmt.Sprintf(
		"UPDATE %s SET queue = REPLACE(queue, %s, x'') WHERE name = %s AND IF(%s > 0, %s, 0) > %s AND %s",
		t.name, line, literal(h.Name), start, expiry, nowSQL, writableSQL))
	return affected > 0, err
}

// An edit replaces one entry with another.
type edit struct{ from, to entry }

// swap applies up to maxEdits edits to each named lock, and reports whether it applied them all. It skips a lock if
// any entry to be replaced has changed or expired since it was read. Every edit must change its entry.
func (t table) swap(ctx context.Context, edits map[string][]edit) (bool, error) {
	var values, conditions strings.Builder
	for name, list := range edits {
		fmt.Fprintf(&values, " WHEN %s THEN %squeue", literal(name), strings.Repeat("REPLACE(", len(list)))
		fmt.Fprintf(&conditions, " WHEN %s THEN IF(TRUE", literal(name))
		earliest := int64(math.MaxInt64)
		for _, e := range list {
			from := literal(e.from.String())
			fmt.Fprintf(&values, ", %s, %s)", from, literal(e.to.String()))
			fmt.Fprintf(&conditions, " AND LOCATE(%s, queue)", from)
			earliest = min(earliest, e.from.expiry)
		}
		fmt.Fprintf(&conditions, ", %d, 0)", earliest)
	}
	affected, _, err := t.write(ctx, fmt.Sprintf(
		"UPDATE %s FORCE INDEX (PRIMARY) SET queue = CASE name%s END WHERE %s AND CASE name%s END > %s AND %s",
		t.name, &values, nameInSQL(slices.Collect(maps.Keys(edits))), &conditions, nowSQL, writableSQL))
	return affected == int64(len(edits)), err
}

// evict removes up to maxEdits expired entries of q, and reports whether q had any. An entry that was renewed since
// it was read no longer matches and stays, so the caller must read the row again.
func (t table) evict(ctx context.Context, q *queue) (bool, error) {
	var args []string
	for _, e := range q.entries {
		if q.isExpired(e) && len(args) < maxEdits {
			args = append(args, ", "+literal(e.String())+", x'')")
		}
	}
	if args == nil {
		return false, nil
	}
	_, _, err := t.write(ctx, fmt.Sprintf("UPDATE %s SET queue = %squeue%s WHERE name = %s AND %s",
		t.name, strings.Repeat("REPLACE(", len(args)), strings.Join(args, ""), literal(q.name), writableSQL))
	return true, err
}

// sweep deletes a page of rows that are past their retention and have no live entries. It marks the other old rows as
// used, so that they do not fill the next sweep's page.
func (t table) sweep(ctx context.Context) error {
	minute := fmt.Sprintf("%s DIV %d", nowSQL, microsPerMinute)
	old, err := t.scan(ctx, fmt.Sprintf("last_used < %s - %d LIMIT %d", minute, retentionMinutes, pageSize))
	if err != nil {
		return err
	}
	var inUse, unchanged []string
	for _, q := range old {
		if len(q.live()) > 0 {
			inUse = append(inUse, q.name)
			continue
		}
		var column strings.Builder
		for _, e := range q.entries {
			column.WriteString(e.String())
		}
		unchanged = append(unchanged,
			fmt.Sprintf("name = %s AND token = %d AND queue = %s", literal(q.name), q.lastToken, literal(column.String())))
	}
	if unchanged != nil {
		_, _, err = t.write(ctx, fmt.Sprintf("DELETE FROM %s WHERE (%s) AND %s",
			t.name, strings.Join(unchanged, " OR "), writableSQL))
	}
	if inUse != nil && err == nil {
		_, _, err = t.write(ctx, fmt.Sprintf("UPDATE %s FORCE INDEX (PRIMARY) SET last_used = %s WHERE %s AND %s",
			t.name, minute, nameInSQL(inUse), writableSQL))
	}
	return err
}

// read returns the queue of the named lock, which is empty if the lock has no row.
func (t table) read(ctx context.Context, name string) (*queue, error) {
	queues, err := t.scan(ctx, "name = "+literal(name))
	if len(queues) == 0 {
		return &queue{name: name}, err
	}
	return queues[0], err
}

// scan returns the rows that satisfy a WHERE clause. On a replica, whose rows may be stale, it returns errReadOnly.
func (t table) scan(ctx context.Context, where string) ([]*queue, error) {
	var queues []*queue
	query := "SELECT name, token, queue, " + nowSQL + ", " + readOnlySQL + " FROM " + t.name + " WHERE " + where
	readAt := driver.Now()
	err := forEachRow(ctx, t.conn, query, func(rows *sql.Rows) (err error) {
		var (
			q        = &queue{readAt: readAt}
			column   string
			readOnly bool
		)
		if err := rows.Scan(&q.name, &q.lastToken, &column, &q.now, &readOnly); err != nil {
			return err
		}
		if readOnly {
			return errReadOnly
		}
		if q.entries, err = parseEntries(column); err != nil {
			return fmt.Errorf("lock %q: %w", q.name, err)
		}
		queues = append(queues, q)
		return nil
	})
	if err == nil && queues == nil {
		err = checkWritable(ctx, t.conn)
	}
	return queues, err
}

func nameInSQL(names []string) string {
	literals := make([]string, len(names))
	for i, name := range names {
		literals[i] = literal(name)
	}
	return "name IN (" + strings.Join(literals, ", ") + ")"
}
