package once

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"net/url"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/sqldialect"
	"github.com/holdfast-go/holdfast/sqlrow"
)

// The table of [SQL], for administrators whose programs may make none. Its column until has seconds since 1970, by the
// server's clock.
var (
	MySQLSchema = `CREATE TABLE IF NOT EXISTS holdfast_once ` +
		`(name VARCHAR(255) PRIMARY KEY, data LONGBLOB NOT NULL, until BIGINT NOT NULL` + index + ") ENGINE=InnoDB;\n"
	PostgresSchema = sqldialect.Postgres(strings.Replace(MySQLSchema, index, "", 1)) +
		"CREATE INDEX IF NOT EXISTS holdfast_once_until ON holdfast_once (until);\n"
)

const index = ", INDEX holdfast_once_until (until)"

// claim writes a row if there is none, or one whose time is over. Others who do that wait for the end of the
// transaction.
const claim = `INSERT INTO holdfast_once (name, data, until) VALUES (?, ?, UNIX_TIMESTAMP() + ?)
	ON DUPLICATE KEY UPDATE
	data = CASE WHEN holdfast_once.until < UNIX_TIMESTAMP() THEN VALUES(data) ELSE holdfast_once.data END,
	until = CASE WHEN holdfast_once.until < UNIX_TIMESTAMP() THEN VALUES(until) ELSE holdfast_once.until END`

// NewSQLStore keeps results in the table holdfast_once of MySQL, MariaDB or PostgreSQL, which it makes if it is missing. Old
// rows are removed by the way. The connections must have autocommit on, as is the default.
func NewSQLStore(ctx context.Context, db *sql.DB) (ResultStore, error) {
	translate, err := sqldialect.Translator(ctx, db)
	if err != nil {
		return nil, err
	}
	var commits bool
	if err := db.QueryRowContext(ctx, translate("SELECT @@autocommit")).Scan(&commits); err != nil {
		return nil, err
	}
	if !commits {
		return nil, fmt.Errorf("%w: results need connections with autocommit=1, which mode=row has not", driver.ErrInvalid)
	}
	t, schema := &table{db, translate}, MySQLSchema
	if translate(schema) != schema {
		schema = PostgresSchema
	}
	if _, err = t.Load(ctx, ""); err == nil {
		return t, nil
	}
	var denied error
	for statement := range strings.SplitSeq(strings.TrimSpace(schema), "\n") {
		_, err = db.ExecContext(ctx, statement)
		denied = cmp.Or(denied, err)
	}
	if _, err = t.Load(ctx, ""); err != nil {
		return nil, fmt.Errorf("a table is missing, and making it failed: %w. An administrator can: %s",
			errors.Join(denied, err), schema)
	}
	return t, nil
}

type table struct {
	db        *sql.DB
	translate func(string) string
}

// seconds rounds up.
func seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

func (t *table) Load(ctx context.Context, key string) (string, error) {
	return t.load(ctx, t.db, key, "")
}

func (t *table) load(ctx context.Context, db sqldialect.DB, key, lock string) (string, error) {
	var text []byte
	query := t.translate("SELECT data FROM holdfast_once WHERE name = ? AND until >= UNIX_TIMESTAMP()" + lock)
	err := db.QueryRowContext(ctx, query, driver.EscapeName(key, 255)).Scan(&text)
	if errors.Is(err, sql.ErrNoRows) {
		err = nil
	}
	return string(text), err
}

func (t *table) MaxValueSize() int { return MaxSize }

func (t *table) Scan(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		err := t.scan(ctx, func(key, head string, ttl time.Duration) bool {
			return !strings.HasPrefix(key, prefix) || yield(Entry{key, head, ttl}, nil)
		})
		if err != nil {
			yield(Entry{}, err)
		}
	}
}

func (t *table) scan(ctx context.Context, yield func(key, text string, left time.Duration) bool) error {
	query := t.translate(`SELECT name, SUBSTRING(data, 1, 2000), until - UNIX_TIMESTAMP() FROM holdfast_once
		WHERE name > ? AND until >= UNIX_TIMESTAMP() ORDER BY name LIMIT 1000`)
	for last, more := "", true; more; {
		rows, err := t.db.QueryContext(ctx, query, last)
		if err != nil {
			return err
		}
		for more = false; rows.Next(); {
			var text []byte
			var left int64
			if err = rows.Scan(&last, &text, &left); err != nil {
				break
			}
			key, _ := url.PathUnescape(last) // as driver.Key says
			if more = yield(key, string(text), time.Duration(left)*time.Second); !more {
				break
			}
		}
		if err := errors.Join(err, rows.Err(), rows.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (t *table) CompareAndSwap(ctx context.Context, key, old, text string, keep time.Duration) (ok bool, err error) {
	err = sqlrow.Retry(ctx, func() error {
		if old == "" {
			now, err := t.claim(ctx, t.db, key, text, keep)
			ok = now == text
			return err
		}
		err := t.set(ctx, t.db, key, old, text, keep)
		if ok = err == nil; errors.Is(err, sqlrow.ErrConflict) {
			return nil
		}
		return err
	})
	t.clean(ctx)
	return ok, err
}

// claim gives the text that is there in the end.
func (t *table) claim(ctx context.Context, db sqldialect.DB, key, text string, keep time.Duration) (string, error) {
	_, err := db.ExecContext(ctx, t.translate(claim), driver.EscapeName(key, 255), []byte(text), seconds(keep))
	if err != nil {
		return "", err
	}
	return t.load(ctx, db, key, " FOR UPDATE")
}

func (t *table) set(ctx context.Context, db sqldialect.DB, key, old, text string, keep time.Duration) error {
	const update = "UPDATE holdfast_once SET data = ?, until = UNIX_TIMESTAMP() + ? WHERE name = ? AND data = ?"
	return sqlrow.Update(ctx, db, t.translate(update), []byte(text), seconds(keep), driver.EscapeName(key, 255), []byte(old))
}

// clean removes up to 200 rows whose time is over, in one of a hundred calls. It locks these rows only. If it fails,
// another call will do it.
func (t *table) clean(ctx context.Context) {
	if rand.N(100) != 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	const over = "until < UNIX_TIMESTAMP()"
	rows, err := t.db.QueryContext(ctx, t.translate("SELECT name FROM holdfast_once WHERE "+over+" LIMIT 200"))
	if err != nil {
		return
	}
	defer rows.Close() //nolint:errcheck // nothing is lost
	var names []string
	for rows.Next() {
		var name string
		_ = rows.Scan(&name)
		names = append(names, "'"+name+"'") // driver.Key leaves nothing to escape
	}
	if names != nil {
		in := "name IN (" + strings.Join(names, ", ") + ")"
		_, _ = t.db.ExecContext(ctx, t.translate("DELETE FROM holdfast_once WHERE "+in+" AND "+over))
	}
}

// Tx is [Do] in a transaction of the program, for work that changes nothing but its database. The result is committed
// with the changes of fn or not at all, so the work has its effect exactly once, whatever dies at whatever moment. That
// is also the way to handle a message that may be delivered twice.
//
//	err := sqlrow.Tx(ctx, db, nil, func(tx *sql.Tx) error {
//		_, err := once.Tx(ctx, orders, tx, "order/"+id, func(ctx context.Context) (int, error) {
//			return ship(ctx, tx, order)
//		})
//		return err
//	})
//
// r.Results must be those of [SQL] for the same database; r.Locks is not used. A repeat waits for the end of the first
// transaction. After an error the transaction must be rolled back; [sqlrow.Tx] does that, and repeats it after a
// deadlock.
func Tx[T any](
	ctx context.Context, r *Runner, tx *sql.Tx, key string, fn func(ctx context.Context) (T, error),
) (result T, err error) {
	t, ok := r.Results.(*table)
	if !ok {
		return result, fmt.Errorf("once %q: %w: Tx needs the results of once.SQL", key, driver.ErrUnsupported)
	}
	text, err := t.claim(ctx, tx, key, r.begin().text(), r.keep())
	if err != nil {
		return result, wrap(key, err)
	}
	rec, err := r.check(text)
	if err == nil && rec.Done {
		err = json.Unmarshal(rec.result, &result)
	}
	if err != nil || rec.Done {
		return result, wrap(key, err)
	}
	if result, err = fn(ctx); err != nil {
		return result, err
	}
	kept, err := json.Marshal(result)
	if err == nil {
		err = t.set(ctx, tx, key, text, r.begin().finish(kept).text(), r.keep())
	}
	go t.clean(context.WithoutCancel(ctx)) // on another connection, for which tx must not wait
	return result, wrap(key, err)
}
