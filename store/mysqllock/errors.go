package mysqllock

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"

	"github.com/go-sql-driver/mysql"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// Server error codes.
const (
	codeNoSuchThread        = 1094
	codeNoSuchTable         = 1146
	codeTooManyUserConns    = 1203
	codeLockWaitTimeout     = 1205 // MariaDB also uses it for NOWAIT
	codeDeadlock            = 1213
	codeUserLimitReached    = 1226
	codeReadOnlyOption      = 1290
	codeReadOnlyTransaction = 1792
	codeReadOnlyMode        = 1836
	codeCertificationFailed = 3101 // a write conflict between Group Replication primaries
	codeTLSRequired         = 3159
	codeNoWait              = 3572
)

const dumpRemedy = "run the dump with --single-transaction, keep the locks in a separate database, or use mode=session"

var (
	errReadOnly = fmt.Errorf("%w: the server is read-only, either as a replica or during a failover",
		driver.ErrUnavailable)
	errTableLocked = fmt.Errorf("%w: the lock table is locked, probably by a dump such as mysqldump (%s)",
		driver.ErrUnavailable, dumpRemedy)
)

// hasCode reports whether err is a server error with one of the given codes.
func hasCode(err error, codes ...uint16) bool {
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && slices.Contains(codes, e.Number)
}

// classify translates an error from database/sql to the driver contract. It returns contract errors unchanged.
func classify(err error) error {
	for _, known := range []error{
		nil, driver.ErrHeld, driver.ErrLost, driver.ErrUnavailable, driver.ErrUnsupported, driver.ErrInvalid,
	} {
		if errors.Is(err, known) {
			return err
		}
	}
	switch {
	case hasCode(err, codeReadOnlyOption, codeReadOnlyTransaction, codeReadOnlyMode):
		return errReadOnly
	case hasCode(err, codeLockWaitTimeout):
		return errTableLocked
	case isPermanent(err):
		return dsn.ExplainTLS(err)
	}
	return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
}

func isPermanent(err error) bool {
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		switch string(e.SQLState[:2]) {
		case "22", "23", "28", "3D", "42": // invalid data, constraint, authentication, no database, syntax or privilege
			return !hasCode(err, codeTooManyUserConns, codeUserLimitReached)
		}
		return e.Number == codeTLSRequired
	}
	_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	return badCertificate || errors.Is(err, mysql.ErrNoTLS) || errors.Is(err, errMalformedQueue)
}
