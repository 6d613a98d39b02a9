// Package sqldialect handles differences between MySQL and PostgreSQL without importing their drivers.
package sqldialect

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
)

// OnPrimary is a prefix for PostgreSQL statements. Pgpool-II sends anything else that looks like a read to a standby.
const OnPrimary = "/*NO LOAD BALANCE*/ "

// NumberPlaceholders replaces each question mark in query with a PostgreSQL placeholder: $1, $2 and so on.
func NumberPlaceholders(query string) string {
	for i := 1; strings.Contains(query, "?"); i++ {
		query = strings.Replace(query, "?", "$"+strconv.Itoa(i), 1)
	}
	return query
}

// postgresError is implemented by the server errors of pgx and lib/pq.
type postgresError interface {
	error
	SQLState() string
}

// The MySQL driver has no method that returns the error number, so it is parsed from the message.
var mysqlError = regexp.MustCompile(`\bError (\d+)(?: \(\w{5}\))?:`)

// unlistedCode stands for a MySQL error number that does not have four digits, and could pass for a SQLSTATE or its
// class.
const unlistedCode = "?"

// errorCode returns a five-character PostgreSQL SQLSTATE, a four-digit MySQL error number, unlistedCode, or "" if err
// did not come from the server.
func errorCode(err error) string {
	if e, ok := errors.AsType[postgresError](err); ok {
		return e.SQLState()
	}
	match := mysqlError.FindStringSubmatch(err.Error())
	switch {
	case match == nil:
		return ""
	case len(match[1]) != 4:
		return unlistedCode
	}
	return match[1]
}

var conflictCodes = []string{
	"40001", "1020", // serialization failure
	"40P01", "1213", // deadlock
}

// failureKinds lists the temporary server errors. A two-character code is a SQLSTATE class, and applies to those of its
// codes that are not listed themselves.
//
// An outage permits a fallback, so list a code as one only if the server cannot be granting locks to other clients.
var failureKinds = []struct {
	kind  error
	codes []string
}{
	{driver.ErrDenied, []string{
		"28", "1045", "1130", "1698", "1820", "1862", "3118", "3159", "3955", "4151", // login rejected
		"1524",                                          // ER_PLUGIN_IS_NOT_LOADED: the account's login method is off
		"4150",                                          // MariaDB's ER_USER_IS_BLOCKED: too many wrong passwords
		"42501", "1044", "1142", "1143", "1227", "1370", // permission missing
	}},
	{driver.ErrRefused, []string{
		"53", "1021", "1037", "1038", "1041", "1114", // out of disk space, memory or another resource
		"1040", "1129", "1203", "1226", // too many connections
		"1030",         // ER_GET_ERRNO: any failure of the storage engine, often a full disk
		"1180",         // ER_ERROR_DURING_COMMIT: any failure of a commit
		"9001", "9501", // ProxySQL or RDS Proxy has waited too long for a connection, perhaps because its pool is full
		"55", "1205", // blocked by another transaction, or by the state of a database or table
		"40", "1020", "1213", // aborted because of another transaction
		"25", "57", // this session has timed out or was interrupted
		"1792",                 // this session is read-only
		"08", "58000", "XX000", // any other error of a pooler or proxy
	}},
	{driver.ErrUnavailable, []string{
		"08001", "08003", "08006", "08007", "1927", "4031", // connection lost
		"57P01", "57P02", "57P03", "58", "1047", "1053", // starting up, shutting down or failing
		"25006", "1290", "1836", "3100", // read-only, or outside its replication group
		"1317", "1969", "3024", // statement timed out or was canceled
		"1036", "1874", // ER_OPEN_AS_READONLY, ER_INNODB_READ_ONLY: the table or all of InnoDB is read-only
		"1598",         // ER_BINLOG_LOGGING_IMPOSSIBLE: the binary log cannot be written, so the server stops
		"3032",         // ER_SERVER_OFFLINE_MODE: as after a member has been expelled from its replication group
		"3796",         // ER_GRP_TRX_CONSISTENCY_NOT_ALLOWED: the member is not online in its replication group
		"2002", "2003", // CR_CONNECTION_ERROR, CR_CONN_HOST_ERROR: a proxy cannot connect to the server
		"2006", "2013", // CR_SERVER_GONE_ERROR, CR_SERVER_LOST: a proxy has lost its connection to the server
		"9002", "9004", // ProxySQL has failed to connect to the server, or has found it offline
	}},
}

// PgBouncer reports all of its own errors as a protocol violation. Pgpool-II, Supavisor and Neon's proxy report many as
// an internal error, and Pgpool-II some as 08S01. PgCat, PgDog, Odyssey and RDS Proxy use 58000 or 08000 even if they
// turn only one client away. So only the message tells them apart, and one that is not listed here is a refusal.
var (
	poolerCodes = []string{"08000", "08P01", "08S01", "58000", "XX000"}

	poolerDenial = regexp.MustCompile(`(?i)authentication|password|no such (user|database)|login rejected|` +
		`SSL (connection is )?required|startup parameter|` +
		`tenant(/| or )user|tenant (identifier|allow_list|is banned)`) // Supavisor

	// poolerOutage matches a pooler that cannot reach its server.
	poolerOutage = regexp.MustCompile(`server login has been failing, try again|server conn crashed|server down|` +
		`connect (failed|timeout)|pgbouncer cannot connect|server DNS lookup failed|(server|pooler is) shutting down|` +
		`the database system is|` + // PgBouncer, which may quote the server
		`not accepting any new connections|all backend nodes are down|failed to create a backend connection|` +
		`unable to read data from DB node|` + // Pgpool-II
		`econnrefused|ehostunreach|nxdomain`) // Supavisor
)

// FailureKind returns [driver.ErrDenied], [driver.ErrRefused] or [driver.ErrUnavailable] for a non-nil error from a
// server or its client library, or nil if a retry would not help. An error reply is an outage only if it is listed as
// one.
func FailureKind(err error) error {
	code := errorCode(err)
	switch {
	case code == "" && driver.IsOutage(netcall.Classify(err)):
		return driver.ErrUnavailable
	case code == "":
		return driver.ErrDenied
	case isMissing(err):
		return nil // see RefuseMissing
	case !slices.Contains(poolerCodes, code):
	case poolerDenial.MatchString(postgresReply(err)):
		return driver.ErrDenied
	case poolerOutage.MatchString(postgresReply(err)):
		return driver.ErrUnavailable
	}
	if kind := listedKind(code); kind != nil || len(code) != 5 {
		return kind
	}
	return listedKind(code[:2])
}

func listedKind(code string) error {
	for _, f := range failureKinds {
		if slices.Contains(f.codes, code) {
			return f.kind
		}
	}
	return nil
}

// postgresReply returns the text of PostgreSQL's error in err, or "". Unlike err's own text, it does not begin with the
// names of the user, database and host, which could pass for a part of the reply.
func postgresReply(err error) string {
	if reply, ok := errors.AsType[postgresError](err); ok {
		return reply.Error()
	}
	return ""
}

// connectionLimit matches the replies of poolers that take no more clients.
var connectionLimit = regexp.MustCompile(`(?i)no more connections allowed|connections exceeded|max client`)

// ExplainLimit adds the remedy if the non-nil err means that PostgreSQL or its pooler has no connection left.
func ExplainLimit(err error) error {
	if errorCode(err) != "53300" && !connectionLimit.MatchString(postgresReply(err)) {
		return err
	}
	return fmt.Errorf("%w (raise that limit on connections, lower max_conns in the store's URL, "+
		"or let the clients share a daemon)", err)
}

// Classify wraps err in its [FailureKind]. It returns err unchanged if that is nil, permanent or already classified.
func Classify(err error) error {
	if err == nil || errors.Is(err, driver.ErrUnavailable) {
		return err
	}
	if kind := FailureKind(err); kind != nil {
		return fmt.Errorf("%w: %w", kind, ExplainLimit(err))
	}
	return err
}

// IsConflict reports whether the non-nil err is a deadlock or serialization failure, after which the whole transaction
// can be retried.
func IsConflict(err error) bool { return slices.Contains(conflictCodes, errorCode(err)) }

// IsMissingTable reports whether err means that a table does not exist.
func IsMissingTable(err error) bool {
	return err != nil && slices.Contains([]string{"42P01", "1146"}, errorCode(err))
}

// IsReadOnlyTransaction reports whether err means that PostgreSQL rejected a write, as a standby does.
func IsReadOnlyTransaction(err error) bool { return err != nil && errorCode(err) == "25006" }

// IsOutOfSpace reports whether err means that the server's disk or a table is full.
func IsOutOfSpace(err error) bool {
	return err != nil && slices.Contains([]string{"53100", "1021", "1114"}, errorCode(err))
}
