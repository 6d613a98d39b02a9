package resultstore

import (
	"context"
	"time"
)

// logsStatements is a condition that holds if MySQL's replicas execute each statement again, rather than copy its rows.
const logsStatements = "(@@log_bin AND @@binlog_format = 'STATEMENT')"

// swapOnMySQLPrimary makes the usual swap on MySQL in one statement, whose condition replaces the question that
// [SQL.write] asks first. In every other case, it changes nothing and reports false.
//
// A replica that executed such a statement would find itself read-only, and skip the write. So the store sends none to
// a server that logs statements, and the statement does nothing on a server that has begun to.
func (s *SQL) swapOnMySQLPrimary(
	ctx context.Context, key, old, value string, ttl time.Duration,
) (swapped bool, err error) {
	var statement string
	var args []any
	switch {
	case !s.guardsWrites:
		return false, nil
	case old != "":
		statement, args = s.update(key, old, value, ttl)
		statement += " AND "
	case len(value) <= maxLiteralSize: // in a SELECT, the server would take a placeholder's value for text
		statement = "INSERT IGNORE INTO holdfast_once (name, data, expires_at) SELECT ?, ?, ? + " + s.now +
			" FROM DUAL WHERE "
		args = []any{key, []byte(value), ceilSeconds(ttl)}
	default:
		return false, nil
	}
	err = s.withConn(ctx, func(ctx context.Context, conn sqlConn) (err error) {
		swapped, err = s.exec(ctx, conn, statement+s.isPrimary+" AND NOT "+logsStatements, args...)
		return err
	})
	return swapped, err
}
