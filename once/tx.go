package once

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/driverkit/sqldialect"
	"github.com/holdfast-go/holdfast/internal/engine/runrecord"
	"github.com/holdfast-go/holdfast/internal/format/label"
	"github.com/holdfast-go/holdfast/sqlrow"
)

var errClaimLost = errors.New("the key's record changed during the transaction, which may have been rolled back")

// Tx is like [Do] for work that changes only the database behind tx. The result commits together with fn's changes or
// not at all, so the work takes effect exactly once even if the process crashes. A concurrent call for the same key
// blocks until tx ends. Roll back after any error; [sqlrow.Tx] does so, and also retries after a deadlock.
//
// r.Results must be an SQL result store for the same database; any other kind fails with [holdfast.ErrUnsupported].
// It has no default here, because the locks may be in another database.
// On PostgreSQL, one from [ResultsOf] uses the table in the lock store's schema, whatever the search path of tx.
// A store that wraps one can expose it with the method Unwrap() ResultStore.
// r.Locks supplies only the key prefix and may be nil, and r.AtMostOnce is ignored. Tx returns [holdfast.ErrInvalid] if
// tx is not a transaction, and [ErrInterrupted] if Do has an unfinished run for the key.
func Tx[T any](
	ctx context.Context, r *Runner, tx sqlrow.Conn, key string, fn func(ctx context.Context) (T, error),
) (T, error) {
	return runJSON(r, key, fn, func(work workFunc) ([]byte, error) {
		if r.Results == nil {
			return nil, fmt.Errorf("%w runner: Results is nil; for Tx, set it with NewSQLStore on the transaction's database",
				holdfast.ErrInvalid)
		}
		attempt, err := r.newAttempt(key)
		if err := errors.Join(err, tx.RequireTx()); err != nil {
			return nil, err
		}
		results := r.Results
		if wrapper, ok := results.(interface{ Unwrap() ResultStore }); ok {
			results = wrapper.Unwrap()
		}
		store, ok := results.(*sqlStore)
		if !ok {
			return nil, fmt.Errorf("%w: Tx needs a result store from NewSQLStore", holdfast.ErrUnsupported)
		}
		attempt.Label = processLabel()
		return runInTx(ctx, store, tx, attempt, work)
	})
}

// runInTx runs and records the work unless it finds a stored result. A row lock takes the place of the key's lease.
func runInTx(
	ctx context.Context, s *sqlStore, tx sqlrow.Conn, attempt *runrecord.Attempt, work workFunc,
) ([]byte, error) {
	started := attempt.Started()
	_, err := s.exec(ctx, tx, s.insertOrLock, attempt.Name, []byte(started.Encode()), ceilSeconds(started.TTL()))
	if err != nil {
		return nil, sqldialect.RefuseMissing(err)
	}
	var data []byte
	err = tx.QueryRowContext(ctx, s.bind(s.loadQuery()+" FOR UPDATE"), attempt.Name).Scan(&data)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return nil, err
	}
	value := string(data)
	current, err := runrecord.Parse(value)
	if err != nil {
		return nil, err
	}
	if stored, err := attempt.Replay(current); stored != nil || err != nil {
		return stored, err
	}

	// Writes are conditional even though the row is locked. If the work ignores a deadlock error, MySQL has rolled
	// the transaction back and would commit the result on its own.
	write := func(r runrecord.Record) error {
		old := value
		value = r.Encode()
		if swapped, err := s.swap(ctx, tx, attempt.Name, old, value, r.TTL()); swapped || err != nil {
			return err
		}
		return errClaimLost
	}
	if current.RunID == "" { // the row was expired or a tombstone
		err = write(started)
	} else if current.RunID != attempt.RunID {
		err = ErrInterrupted
	}
	if err != nil {
		return nil, err
	}

	result, err := work(ctx)
	if err != nil {
		_ = write(runrecord.Record{}) // free the key in case the caller commits anyway
		return nil, err
	}
	if rand.N(writesPerSweep) == 0 {
		go s.sweep(context.WithoutCancel(ctx)) // needs another connection, which tx must not wait for
	}
	return nil, write(started.Finished(result, s))
}

// processLabel identifies this process in the same format as the default lock label.
var processLabel = sync.OnceValue(func() string { return label.Default(os.Args[0]) })
