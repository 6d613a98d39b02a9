package sqlrow

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast/internal/driverkit/sqldialect"
	"github.com/holdfast-go/holdfast/internal/format/validate"
)

// MySQLSchema creates the table that [Lock] needs on MySQL and MariaDB. PostgreSQL needs none. The table gains one row
// per lock name; rows can be deleted at any time.
const MySQLSchema = "CREATE TABLE IF NOT EXISTS holdfast_tx_lock (name VARBINARY(1024) PRIMARY KEY) " +
	"ENGINE=InnoDB ROW_FORMAT=DYNAMIC;\n"

// Lock acquires an exclusive named lock that is released when tx commits or rolls back. The lock has no TTL: if it is
// lost, so is the transaction. It is reentrant within tx, and independent of the locks of a holdfast.Client. On
// PostgreSQL it is an advisory lock on a 64-bit hash of the name; on MySQL it is a row lock (see [MySQLSchema]).
//
// Lock blocks until the lock is granted, ctx is done, or the server reports a deadlock or lock wait timeout. Roll back
// after any error. It returns [driver.ErrInvalid] if tx is not a transaction or name is not a valid lock name.
//
// Call Lock before the transaction's first read, so that its snapshot includes the previous holder's changes. Avoid
// REPEATABLE READ on PostgreSQL, which takes the snapshot before the wait. Both databases' default levels are safe,
// with one rare exception. MariaDB frees a name just before the commit of the first transaction that ever locked it
// becomes visible. To rule out a stale read there, use SELECT FOR UPDATE.
func Lock(ctx context.Context, tx Conn, name string) error {
	if err := errors.Join(tx.RequireTx(), validate.Name(name)); err != nil {
		return err
	}
	if tx.IsPostgres() {
		sum := sha256.Sum256([]byte("holdfast_tx_lock\x00" + name))
		// A standby grants advisory locks independently of its primary. Requesting a transaction ID fails there.
		const lock = sqldialect.OnPrimary + "SELECT pg_advisory_xact_lock($1), txid_current()"
		_, err := tx.ExecContext(ctx, lock, int64(binary.BigEndian.Uint64(sum[:])))
		return err
	}
	_, err := tx.ExecContext(ctx, "INSERT INTO holdfast_tx_lock VALUES (?) ON DUPLICATE KEY UPDATE name = name", name)
	if sqldialect.IsMissingTable(err) {
		return fmt.Errorf("%w (create it with sqlrow.MySQLSchema or the output of holdfast schema)", err)
	}
	return err
}
