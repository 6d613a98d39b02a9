package resultstore

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/sqldialect"
)

// placesSQL returns a row for each PostgreSQL schema that has a part of a store.
var placesSQL = sqldialect.OnPrimary + `
SELECT nspname::text, bool_or(relname = 'holdfast_locks'), bool_or(relname = 'holdfast_once'),
	nspname = ANY (current_schemas(false)),
	nspname IS NOT DISTINCT FROM (SELECT name FROM (` + sqldialect.DefaultSchemaSQL + `) AS chosen (name))
FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE relname IN ('holdfast_locks', 'holdfast_once') GROUP BY nspname ORDER BY nspname`

// A place is a PostgreSQL schema that has a lock table, a table of results, or both.
type place struct {
	schema               string
	hasLocks, hasResults bool
	onPath               bool // of the connection
	isDefault            bool // a lock store with the same connection settings would use it
}

// A querier is a pool or a transaction.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// choosePlace is called for a table that is missing on PostgreSQL. It moves a store that follows the search path to the
// schema of the database's locks. It returns an error if a new table would ignore results that other clients share.
func (s *SQL) choosePlace(ctx context.Context, db querier) error {
	places, err := readPlaces(ctx, db)
	if err != nil {
		return sqldialect.Classify(err)
	}
	isOwn := func(p place) bool { return p.hasResults && (p.schema == s.pgSchema || s.pgSchema == "" && p.onPath) }
	if len(places) == 0 || slices.ContainsFunc(places, isOwn) {
		return nil
	}
	if s.pgSchema == "" {
		i := slices.IndexFunc(places, func(p place) bool { return p.hasLocks && p.isDefault })
		if i < 0 {
			return fmt.Errorf("%w search_path: it would create a second store of results, beside the store in schema %q; "+
				"add that schema to the path, or for separate results, ask an administrator to run once.PostgresSchema",
				driver.ErrInvalid, places[0].schema)
		}
		s.useSchema(places[i].schema)
		if places[i].hasResults {
			return nil
		}
	}
	// Results that have a lock table beside them belong to another store, which an administrator has created.
	if i := slices.IndexFunc(places, func(p place) bool { return !p.hasLocks }); i >= 0 {
		return fmt.Errorf("%w schema %q: a table of results there would not see those in schema %q; to share them, "+
			"move the table holdfast_once with ALTER TABLE ... SET SCHEMA, or for separate results, ask an "+
			"administrator to run the output of holdfast schema", driver.ErrInvalid, s.pgSchema, places[i].schema)
	}
	return nil
}

func readPlaces(ctx context.Context, db querier) ([]place, error) {
	rows, err := db.QueryContext(ctx, placesSQL)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // reported by rows.Err
	var places []place
	for rows.Next() {
		var p place
		if err := rows.Scan(&p.schema, &p.hasLocks, &p.hasResults, &p.onPath, &p.isDefault); err != nil {
			return nil, err
		}
		places = append(places, p)
	}
	return places, rows.Err()
}

// createInPlace creates the table on PostgreSQL, unless another client has meanwhile created a store elsewhere.
func (s *SQL) createInPlace(ctx context.Context) error {
	tx, err := s.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // fails after a commit
	if _, err := tx.ExecContext(ctx, sqldialect.OnPrimary+sqldialect.LockInstallSQL); err != nil {
		return err
	}
	if err := s.choosePlace(ctx, tx); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, s.createPrefix+s.schema); err != nil {
		return err
	}
	return tx.Commit()
}
