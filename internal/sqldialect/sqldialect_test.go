package sqldialect

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

type serverError struct{ code, message string }

func (e serverError) Error() string { return e.message }

func (e serverError) SQLState() string { return e.code }

func TestFailureKind(t *testing.T) {
	for kind, errs := range map[error][]error{
		driver.ErrDenied: {
			errors.New("tls: failed to verify certificate: x509: certificate signed by unknown authority"),
			errors.New("Error 1045 (28000): Access denied for user 'locker'"),
			errors.New("Error 1142 (42000): INSERT command denied to user 'locker'"),
			errors.New("Error 1524 (HY000): Plugin 'mysql_native_password' is not loaded"),
			errors.New("Error 4150 (HY000): User is blocked because of too many credential errors"),
			serverError{"28P01", "FATAL: password authentication failed"},
			serverError{"42501", "ERROR: permission denied for table holdfast_once"},
			serverError{"08P01", "FATAL: SASL authentication failed"},
			serverError{"08P01", "FATAL: unsupported startup parameter: statement_timeout"},
			serverError{"08P01", "FATAL: server login has been failing, cached error: password authentication failed"},
			serverError{"XX000", "FATAL: Tenant or user not found"},
			serverError{"XX000", "FATAL: Address not in tenant allow_list: {10, 0, 0, 1}"},
			serverError{"XX000", "FATAL: SSL connection is required"},
		},
		driver.ErrRefused: {
			errors.New("Error 1040 (08004): Too many connections"),
			errors.New("Error 1114 (HY000): The table 'holdfast_once' is full"),
			errors.New("Error 1030 (HY000): Got error 28 - 'No space left on device' from storage engine"),
			errors.New("Error 9001 (HY000): Max connect timeout reached while reaching hostgroup 0 after 10000ms"),
			serverError{"53100", "ERROR: could not extend file"},
			serverError{"08P01", "FATAL: no more connections allowed (max_client_conn)"},
			serverError{"08P01", "FATAL: client connections exceeded (max_user_client_connections)"},
			serverError{"08P01", "FATAL: client connections exceeded (max_db_client_connections)"},
			serverError{"08P01", "FATAL: server login has been failing, cached error: sorry, too many clients already"},
			serverError{"08P01", "FATAL: query_wait_timeout"},
			serverError{"08P01", "FATAL: a reply that nobody has listed"},
			errors.New("Error 1792 (25006): Cannot execute statement in a READ ONLY transaction"),
			serverError{"58000", "FATAL: could not get connection from the pool"},
			serverError{"08000", "FATAL: Timed-out waiting to acquire database connection"},
			serverError{"08004", "FATAL: the server rejected the connection"},
			serverError{"XX000", "FATAL: Max client connections reached"},
			serverError{"XX000", "FATAL: Unable to check out process from the pool due to timeout"},
			serverError{"XX000", "ERROR: Control plane request failed"},
			serverError{"XX000", "ERROR: Couldn't connect to compute node"},
			serverError{"55000", `FATAL: database "shop" is not currently accepting connections`},
			serverError{"57014", "ERROR: canceling statement due to statement timeout"},
			serverError{"25P04", "FATAL: terminating connection due to transaction timeout"},
			fmt.Errorf("failed to connect to `user=app database=passwords`: %w", serverError{"08P01", "FATAL: full"}),
		},
		driver.ErrUnavailable: {
			io.EOF,
			errors.New("Error 1290 (HY000): The MySQL server is running with the --read-only option"),
			errors.New("Error 1036 (HY000): Table 'holdfast_once' is read only"),
			errors.New("Error 2003: Can't connect to remote MySQL server"),
			serverError{"25006", "ERROR: cannot execute INSERT in a read-only transaction"},
			serverError{"58000", "FATAL: connect failed"},
			serverError{"58030", "PANIC: could not write to file"},
			serverError{"57P03", "FATAL: the database system is starting up"},
			serverError{"08P01", "FATAL: server login has been failing, try again later"},
			serverError{"08P01", "FATAL: server login has been failing, cached error: connect failed (server_login_retry)"},
			serverError{"08P01", "FATAL: server conn crashed?"},
			serverError{"08006", "FATAL: Failed to connect to database: {:error, :econnrefused}"},
			serverError{"XX000", "FATAL: pgpool is not accepting any new connections"},
			serverError{"08S01", "ERROR: pgpool is not accepting any new connections"},
		},
		nil: {
			errors.New("Error 1146 (42S02): Table 'shop.holdfast_once' doesn't exist"),
			errors.New("Error 4025 (23000): CONSTRAINT failed"), // begins like SQLSTATE class 40
			errors.New("Error 3 (HY000): Error writing file"),
			errors.New("Error 25 (HY000): looks like a SQLSTATE class"),
			errors.New("Error 57014 (HY000): looks like a SQLSTATE"),
			serverError{"3D000", `FATAL: database "none" does not exist`},
			serverError{"XX000", "ERROR: cache lookup failed"},
		},
	} {
		for _, err := range errs {
			if got := FailureKind(err); !errors.Is(got, kind) || !errors.Is(kind, got) {
				t.Errorf("FailureKind(%q) = %v, want %v", err, got, kind)
			}
		}
	}
}

func TestConnectionLimitNamesRemedy(t *testing.T) {
	for _, err := range []error{
		serverError{"53300", "FATAL: sorry, too many clients already"},
		serverError{"08P01", "FATAL: client connections exceeded (max_db_client_connections)"},
		serverError{"XX000", "FATAL: Max client connections reached"},
	} {
		if got := Classify(err); !strings.Contains(got.Error(), "max_conns") {
			t.Errorf("Classify(%q) = %q, want the remedy", err, got)
		}
	}
}

// A process that restarts creates empty tables at once, and would be granted locks whose holders are still working.
func TestMissingTablesErrorAdvisesWaitBeforeRestart(t *testing.T) {
	before, _, found := strings.Cut(ErrMissing.Error(), "restart")
	if !found || !strings.Contains(before, "wait one TTL") {
		t.Errorf("error = %q, want the advice to wait one TTL, and then to restart", ErrMissing)
	}
}
