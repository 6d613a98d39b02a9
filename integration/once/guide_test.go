//go:build integration

package once_test

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/sqlrow"
)

// Neighboring tokens of this size are equal as floating-point numbers.
const (
	olderToken = 1<<62 + 1
	newerToken = 1<<62 + 2
)

var (
	sqlBlockPattern  = regexp.MustCompile("(?s)```sql\n(.*?);\n```")
	parameterPattern = regexp.MustCompile(`:[a-z]+`)
)

// guideStatements returns the statements under a heading of a page in docs/guides.
func guideStatements(t *testing.T, page, heading string, want int) (statements []string) {
	t.Helper()
	guide, err := os.ReadFile("../../docs/" + page)
	must(t, err)
	_, section, _ := strings.Cut(string(guide), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, block := range sqlBlockPattern.FindAllStringSubmatch(section, -1) {
		statements = append(statements, strings.Split(block[1], ";")...)
	}
	if len(statements) != want {
		t.Fatalf("the guide has %d statements under %q, want %d", len(statements), heading, want)
	}
	return statements
}

// bindNames converts named parameters, such as :token, to the server's placeholders and their arguments.
func (a *app) bindNames(statement string, values map[string]any) (query string, args []any) {
	query = parameterPattern.ReplaceAllStringFunc(statement, func(name string) string {
		args = append(args, values[name[1:]])
		return "?"
	})
	return a.bind(query), args
}

func TestGuideFencesRow(t *testing.T) {
	statements := guideStatements(t, "concepts/fencing-tokens.md", "One row", 2)
	alter, update := statements[0], statements[1]
	claim := guideStatements(t, "concepts/fencing-tokens.md", "If the new value depends on the old one", 1)[0]
	forEachDatabase(t, func(t *testing.T, a *app) {
		a.exec(t, "CREATE TABLE products (sku VARCHAR(20) PRIMARY KEY, price INT)",
			"INSERT INTO products VALUES ('book', 0)", alter)
		for i, step := range []struct {
			statement string
			token     any
			rows      int64
		}{
			{update, 0, 0}, // from a store without fencing
			{update, olderToken, 1},
			{update, olderToken, 1}, // a holder may write twice
			{claim, newerToken, 1},
			{claim, olderToken, 0},
			{update, olderToken, 0},
			{update, strconv.Itoa(olderToken), 0}, // as Node.js sends it
			{update, strconv.Itoa(newerToken), 1},
		} {
			query, args := a.bindNames(step.statement, map[string]any{"sku": "book", "price": i, "token": step.token})
			result, err := a.db.ExecContext(t.Context(), query, args...)
			must(t, err)
			rows, err := result.RowsAffected()
			must(t, err)
			if rows != step.rows {
				t.Errorf("step %d: %s with %v updated %d rows, want %d", i, query, args, rows, step.rows)
			}
		}
	})
}

func TestGuideFencesTransaction(t *testing.T) {
	postgres := guideStatements(t, "concepts/fencing-tokens.md", "PostgreSQL", 2)
	mysql := guideStatements(t, "concepts/fencing-tokens.md", "MySQL and MariaDB", 3)
	forEachDatabase(t, func(t *testing.T, a *app) {
		statements := mysql
		if a.isPostgres() {
			statements = postgres
		}
		create, prepare, last := statements[0], statements[1:len(statements)-1], statements[len(statements)-1]
		a.exec(t, "DROP TABLE holdfast_fence", create)

		for _, step := range []struct{ token, want int64 }{
			{olderToken, olderToken}, {newerToken, newerToken}, {newerToken, newerToken}, {olderToken, newerToken},
		} {
			values := map[string]any{"name": "prices", "token": step.token}
			var got int64
			must(t, sqlrow.Tx(t.Context(), a.db, nil, func(tx *sql.Tx) error {
				for _, statement := range prepare {
					query, args := a.bindNames(statement, values)
					if _, err := tx.ExecContext(t.Context(), query, args...); err != nil {
						return err
					}
				}
				query, args := a.bindNames(last, values)
				return tx.QueryRowContext(t.Context(), query, args...).Scan(&got)
			}))
			if got != step.want {
				t.Errorf("token %d returned %d, want %d", step.token, got, step.want)
			}
		}

		err := a.transact(t.Context(), func(tx sqlrow.Conn) error {
			return fence.Check(t.Context(), tx, "prices", olderToken)
		})
		wantError(t, err, fence.ErrStale)
	})
}

func TestMissingFenceTableNamesRemedy(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, a *app) {
		a.exec(t, "DROP TABLE holdfast_fence")
		err := a.transact(t.Context(), func(tx sqlrow.Conn) error { return fence.Check(t.Context(), tx, "prices", 1) })
		if err == nil || !strings.Contains(err.Error(), "migrations") ||
			strings.Contains(err.Error(), "search_path") != a.isPostgres() {
			t.Errorf("Check = %v, want advice on migrations, and on the search path only for PostgreSQL", err)
		}
	})
}

// errorCode returns PostgreSQL's SQLSTATE or MySQL's error number, or "" if err has neither.
func errorCode(err error) string {
	if postgres, ok := errors.AsType[*pgconn.PgError](err); ok {
		return postgres.Code
	}
	if mysql, ok := errors.AsType[*mysqldriver.MySQLError](err); ok {
		return strconv.Itoa(int(mysql.Number))
	}
	return ""
}

// deliverDeposit runs the statements for a message that deposits 1, and handles their errors as the guide says. It
// rolls back whatever they have not committed.
func (a *app) deliverDeposit(ctx context.Context, statements []string, id string) error {
	conn, err := a.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	for {
		for _, statement := range statements {
			query, args := a.bindNames(statement, map[string]any{"id": id, "amount": 1, "account": 7})
			if _, err = conn.ExecContext(ctx, query, args...); err != nil {
				break
			}
		}
		if _, err := conn.ExecContext(ctx, "ROLLBACK"); err != nil {
			return err
		}
		switch errorCode(err) {
		case "23505", "1062": // a duplicate key
			return nil
		case "1213": // on InnoDB, the duplicates that waited for a transaction deadlock if it rolls back
			continue
		default:
			return err
		}
	}
}

func TestGuideAppliesMessageExactlyOnce(t *testing.T) {
	statements := guideStatements(t, "guides/idempotency.md", "Exactly once in your own database", 6)
	transaction := statements[2:]
	withoutCommit := transaction[:len(transaction)-1]
	forEachDatabase(t, func(t *testing.T, a *app) {
		create := statements[1]
		if a.isPostgres() {
			create = statements[0]
		}
		a.exec(t, create, "CREATE TABLE accounts (id INT PRIMARY KEY, balance INT)", "INSERT INTO accounts VALUES (7, 0)")

		for applied, id := range []string{"evt_a", "evt_A", "evt_a ", "evt_á"} { // equal in some collations
			must(t, a.deliverDeposit(t.Context(), withoutCommit, id))
			a.wantInt(t, "SELECT balance FROM accounts", applied)

			concurrently(t, 12, func(i int) error {
				if i%3 == 1 {
					return a.deliverDeposit(t.Context(), transaction, id)
				}
				return a.deliverDeposit(t.Context(), withoutCommit, id)
			})
			a.wantInt(t, "SELECT balance FROM accounts", applied+1)
		}
	})
}
