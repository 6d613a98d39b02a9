package mysqllock

import (
	"context"
	"database/sql"
	"slices"
	"strings"
)

// A replication is the state of a server as a replica.
type replication int

const (
	noReplication      replication = iota // or the user may not see it
	stoppedReplication                    // as a promotion leaves it
	runningReplication
)

// readReplication needs a privilege that the user may lack, and then a replica goes unnoticed.
//
// Only the thread that receives from the source counts. It is also running while it tries to reach a source that is
// restarting, whereas a promotion stops it first, and lets the other thread apply what has been received.
func readReplication(ctx context.Context, conn *sql.Conn, mariaDB bool) replication {
	query := "SHOW REPLICA STATUS"
	if mariaDB {
		query = "SHOW ALL REPLICAS STATUS" // includes named connections
	}
	state := noReplication
	_ = forEachRow(ctx, conn, query, func(rows *sql.Rows) error {
		receiving, err := scanColumn(rows, "_IO_Running") // begins with Replica or Slave
		if err != nil {
			return err
		}
		state = max(state, stoppedReplication)
		if receiving != "No" && receiving != "" {
			state = runningReplication
		}
		return nil
	})
	return state
}

// scanColumn returns the current row's value in the column whose name has the given suffix, or "" if there is none.
func scanColumn(rows *sql.Rows, suffix string) (string, error) {
	names, err := rows.Columns()
	index := slices.IndexFunc(names, func(name string) bool { return strings.HasSuffix(name, suffix) })
	if index < 0 {
		return "", err
	}
	var value sql.NullString
	dest := slices.Repeat([]any{new(any)}, len(names))
	dest[index] = &value
	err = rows.Scan(dest...)
	return value.String, err
}
