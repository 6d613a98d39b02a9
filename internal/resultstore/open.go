package resultstore

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/gate"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/pooling"
	"github.com/holdfast-go/holdfast/internal/runrecord"
	"github.com/holdfast-go/holdfast/internal/sqldialect"
)

// defaultConns is how many connections runs take from a pool that reports no maximum. Without a limit, a batch would
// exhaust the server's connections, or time out in the queue of a pgx pool.
const defaultConns = 8

// schemaRemedy says how to get a table that the user may not create or use.
const schemaRemedy = "ask an administrator to run the output of holdfast schema"

// NewSQL implements once.NewSQLStore, which describes it.
func NewSQL(ctx context.Context, db *sql.DB) (driver.ResultStore, error) {
	return open(ctx, db, func(ctx context.Context, s *SQL) error { return s.detectServer(ctx) })
}

// NewPostgres is like [NewSQL] for a PostgreSQL server, but uses the table in the given schema instead of following the
// search path. The pool must have standard_conforming_strings on. If async is set, writes wait for no asynchronous
// standby.
func NewPostgres(ctx context.Context, db *sql.DB, schema string, async bool) (driver.ResultStore, error) {
	return open(ctx, db, func(ctx context.Context, s *SQL) error {
		s.useSchema(schema)
		if async {
			return nil
		}
		return s.trackStandbys(ctx)
	})
}

// NewMySQL is like [NewSQL] for a MySQL or MariaDB server, but uses the table in the given database, whichever one a
// connection has selected.
func NewMySQL(ctx context.Context, db *sql.DB, database string) (driver.ResultStore, error) {
	return open(ctx, db, func(ctx context.Context, s *SQL) error {
		s.useDatabase(database)
		return s.detectServer(ctx)
	})
}

// open returns a store that configure has adapted to its server.
func open(ctx context.Context, db *sql.DB, configure func(context.Context, *SQL) error) (driver.ResultStore, error) {
	ctx, cancel := netcall.WithTimeout(ctx, runrecord.RequestTimeout)
	defer cancel()
	s := &SQL{db: db, dialect: postgresDialect, autocommit: true, maxValueSize: MaxSize}
	conns := cmp.Or(db.Stats().MaxOpenConnections, defaultConns)
	s.Limiter = gate.NewResultLimiter(conns, pooling.Remedy+", or SetMaxOpenConns on a pool that you supplied")
	if err := configure(ctx, s); err != nil {
		return nil, netcall.OpenError(sqldialect.Classify(err))
	}
	err := s.ensureTable(ctx)
	if errors.Is(err, callinfo.ErrUnused) && !callinfo.OpenOptionsOf(ctx).DryRun {
		return NewMemory(), nil // the caller only reads or deletes, and there are no records
	}
	if err != nil {
		return nil, netcall.OpenError(err)
	}
	return s, nil
}

func (s *SQL) detectServer(ctx context.Context) error {
	var version string
	err := s.db.QueryRowContext(ctx, "SELECT VERSION()").Scan(&version)
	if err != nil {
		return err
	}
	if strings.Contains(version, "PostgreSQL") {
		return s.trackStandbys(ctx)
	}
	var maxPacket int
	err = s.db.QueryRowContext(ctx, "SELECT @@autocommit, @@max_allowed_packet, NOT "+logsStatements).
		Scan(&s.autocommit, &maxPacket, &s.guardsWrites)
	s.dialect = mysqlDialect
	s.maxValueSize = min(MaxSize, maxPacket/2-2*driver.MaxNameLen) // escaping can double the size of the arguments
	return err
}

func (s *SQL) ensureTable(ctx context.Context) error {
	err := s.checkVersion(ctx)
	if err == nil {
		_, err = s.Load(ctx, "")
	}
	if errors.Is(err, driver.ErrDenied) {
		return fmt.Errorf("%w (%s)", err, schemaRemedy)
	}
	if !sqldialect.IsMissingTable(err) {
		return err
	}
	dryRun := callinfo.OpenOptionsOf(ctx).DryRun
	if s.dialect == postgresDialect && (dryRun || !callinfo.InspectOnly(ctx)) {
		before := s.pgSchema
		if err := s.choosePlace(ctx, s.db); err != nil {
			return err
		}
		if s.pgSchema != before {
			return s.ensureTable(ctx)
		}
	}
	if dryRun {
		if err := s.checkCreatePrivilege(ctx); err != nil {
			return fmt.Errorf("create result table: %w (%s)", sqldialect.Classify(err), schemaRemedy)
		}
	}
	if callinfo.InspectOnly(ctx) {
		return callinfo.ErrUnused
	}
	createErr := s.createTable(ctx)
	if errors.Is(createErr, driver.ErrInvalid) {
		return createErr
	}
	// Creation can fail because another client won the race, so check again.
	if _, err := s.Load(ctx, ""); err != nil {
		return fmt.Errorf("create result table: %w (%s)", cmp.Or(sqldialect.Classify(createErr), err), schemaRemedy)
	}
	return nil
}

func (s *SQL) createTable(ctx context.Context) error {
	if s.dialect == postgresDialect {
		return s.createInPlace(ctx)
	}
	_, err := s.db.ExecContext(ctx, s.bind(s.schema))
	return err
}

// checkCreatePrivilege returns an error if the user may not create the table. It changes nothing.
func (s *SQL) checkCreatePrivilege(ctx context.Context) error {
	if s.dialect == mysqlDialect { // which checks the privileges when it prepares a statement
		statement, err := s.db.PrepareContext(ctx, s.bind(s.schema))
		if err != nil {
			return err
		}
		return statement.Close()
	}
	query := s.bind("SELECT has_schema_privilege(coalesce(nullif(?, ''), current_schema()), 'CREATE')")
	var allowed bool
	if err := s.db.QueryRowContext(ctx, query, s.pgSchema).Scan(&allowed); err != nil || allowed {
		return err
	}
	return fmt.Errorf("%w: the user lacks the privilege CREATE on the schema", driver.ErrDenied)
}

// checkVersion rejects a table whose format is newer than this program.
func (s *SQL) checkVersion(ctx context.Context) error {
	var comment string
	err := s.onPrimary(ctx, func(ctx context.Context, conn sqlConn) error {
		return conn.QueryRowContext(ctx, s.bind(s.tableComment)).Scan(&comment)
	})
	if err != nil {
		return err
	}
	return sqldialect.CheckVersion("holdfast_once", comment)
}
