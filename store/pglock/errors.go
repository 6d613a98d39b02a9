package pglock

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/holdfast-go/holdfast/driver"
)

// SQLSTATE codes, from appendix A of the PostgreSQL manual.
const (
	invalidParameterValue   = "22023"
	untranslatableCharacter = "22P05"
	readOnlyTransaction     = "25006"
	insufficientPrivilege   = "42501"
	undefinedTable          = "42P01"
	lockNotAvailable        = "55P03"
)

// temporaryClasses are the SQLSTATE classes for which a retry may succeed.
var temporaryClasses = []string{
	"08", // connection exception
	"25", // invalid transaction state, such as read-only
	"40", // transaction rollback
	"53", // insufficient resources
	"55", // object not in prerequisite state
	"57", // operator intervention
	"58", // system error
}

// sqlState returns the SQLSTATE code of err, or "" if err did not come from the server.
func sqlState(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	return ""
}

// classify adds the remedy to an error from pgx, if one is known, and marks a temporary error as
// [driver.ErrUnavailable]. It returns nil for nil.
func classify(err error) error {
	if err == nil || errors.Is(err, driver.ErrUnavailable) {
		return err
	}
	_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case badCertificate:
		err = fmt.Errorf("%w (use sslrootcert=FILE to trust a private CA, sslmode=verify-ca to skip the host name "+
			"check, or sslmode=require to skip verification)", err)
	case errors.Is(err, pgconn.ErrReadOnlyConnection):
		err = fmt.Errorf("%w (the server is a standby or has default_transaction_read_only on; "+
			"locks require a writable primary)", err)
	case sqlState(err) == lockNotAvailable:
		err = fmt.Errorf("%w (table holdfast_locks may be locked by a restore, VACUUM FULL or LOCK TABLE)", err)
	}
	if isTemporary(err) {
		return fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	return err
}

func isTemporary(err error) bool {
	if code := sqlState(err); code != "" {
		return slices.ContainsFunc(temporaryClasses, func(class string) bool { return strings.HasPrefix(code, class) })
	}
	if _, connecting := errors.AsType[*pgconn.ConnectError](err); !connecting {
		return true
	}
	// Failing to reach a writable server is temporary. Failing to negotiate TLS or authentication is not.
	_, network := errors.AsType[net.Error](err)
	causes := []error{io.EOF, io.ErrUnexpectedEOF, context.Canceled, pgconn.ErrConnClosed, pgconn.ErrReadOnlyConnection}
	return network || slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}
