// Package sqldialect handles differences between MySQL and PostgreSQL without importing their drivers.
package sqldialect

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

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
var mysqlError = regexp.MustCompile(`\bError (\d{4})(?: \(\w{5}\))?:`)

// errorCode returns a five-character PostgreSQL SQLSTATE, a four-digit MySQL error number, or "" if err did not come
// from the server.
func errorCode(err error) string {
	if e, ok := errors.AsType[postgresError](err); ok {
		return e.SQLState()
	}
	if match := mysqlError.FindStringSubmatch(err.Error()); match != nil {
		return match[1]
	}
	return ""
}

var conflictCodes = []string{
	"40001", "1020", // serialization failure
	"40P01", "1213", // deadlock
}

var outageCodes = []string{
	"08000", "08003", "08006", "08P01", "25P03", "57P05", "1927", "4031", // connection lost
	"53300", "1040", "1203", "1226", // too many connections
	"57P01", "57P02", "57P03", "1047", "1053", // starting up or shutting down
	"25006", "1290", "1792", "1836", "3100", // read-only, or outside its replication group
	"55P03", "57014", "1205", "1317", "1969", "3024", // statement timed out or was canceled
}

// IsConflict reports whether the non-nil err is a deadlock or serialization failure, after which the whole transaction
// can be retried.
func IsConflict(err error) bool { return slices.Contains(conflictCodes, errorCode(err)) }

// IsTemporary reports whether the non-nil err is a conflict, a connection failure or a sign of a server outage.
func IsTemporary(err error) bool {
	code := errorCode(err)
	return code == "" || IsConflict(err) || slices.Contains(outageCodes, code)
}

// IsMissingTable reports whether err means that a table does not exist.
func IsMissingTable(err error) bool {
	return err != nil && slices.Contains([]string{"42P01", "1146"}, errorCode(err))
}
