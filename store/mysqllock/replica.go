package mysqllock

import (
	"context"
	"database/sql"
	"errors"
	"net"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// A replication is the state of a server as a replica.
type replication int

const (
	noReplication      replication = iota // or the user may not see it
	stoppedReplication                    // as a promotion leaves it
	runningReplication
	pairedReplication // running, but from a read-only server that follows this one
)

// A source is a server from which a replica receives.
type source struct {
	serverID string
	addr     string // as the replica reaches it
}

// readReplication needs a privilege that the user may lack, and then a replica goes unnoticed.
//
// Only the thread that receives from the source counts. It is also running while it tries to reach a source that is
// restarting, whereas a promotion stops it first, and lets the other thread apply what has been received.
func (s *serverConfig) readReplication(ctx context.Context, conn *sql.Conn) {
	query := "SHOW REPLICA STATUS"
	if s.isMariaDB() {
		query = "SHOW ALL REPLICAS STATUS" // includes named connections
	}
	_ = forEachRow(ctx, conn, query, func(rows *sql.Rows) error {
		row, err := scanStatus(rows)
		if err != nil {
			return err
		}
		s.replication = max(s.replication, stoppedReplication)
		if receiving := row["Replica_IO_Running"]; receiving != "No" && receiving != "" {
			s.replication = runningReplication
			s.sources = append(s.sources, source{
				serverID: row["Source_Server_Id"], addr: net.JoinHostPort(row["Source_Host"], row["Source_Port"]),
			})
		}
		return nil
	})
}

// mysqlTerms translates the names of MariaDB's columns.
var mysqlTerms = strings.NewReplacer("Master", "Source", "Slave", "Replica")

// scanStatus returns the current row of SHOW REPLICA STATUS, by MySQL's names for its columns.
func scanStatus(rows *sql.Rows) (map[string]string, error) {
	names, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	values := make([]sql.NullString, len(names))
	dest := make([]any, len(names))
	for i := range values {
		dest[i] = &values[i]
	}
	err = rows.Scan(dest...)
	row := map[string]string{}
	for i, name := range names {
		row[mysqlTerms.Replace(name)] = values[i].String
	}
	return row, err
}

// follows reports whether s receives from the other server, and from no third.
func (s *serverConfig) follows(other *serverConfig) bool {
	return len(s.sources) == 1 && s.sources[0].serverID == other.vars["server_id"]
}

// hasPassivePartner reports whether the writable replica and its source follow only each other, and the source is
// read-only. Nothing that the replica receives can then come from another primary.
func (c *config) hasPassivePartner(ctx context.Context, replica *serverConfig) bool {
	if len(replica.sources) != 1 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
	defer cancel()
	// Clients may know the source by another address than the replica does.
	addrs := append([]string{replica.sources[0].addr}, c.addrs...)
	found := make(chan bool, len(addrs))
	for _, addr := range addrs {
		go func() {
			err := c.visit(ctx, addr, nil, func(conn *sql.Conn, other *serverConfig) error {
				other.readReplication(ctx, conn)
				if !replica.follows(other) || !other.follows(replica) {
					return nil
				}
				return checkWritable(ctx, conn)
			})
			found <- errors.Is(err, errReadOnly)
		}()
	}
	for range addrs {
		if <-found {
			return true
		}
	}
	return false
}
