package mysqllock

import (
	"cmp"
	"context"
	sqldriver "database/sql/driver"
	"errors"
	"io"
	"net"

	"github.com/go-sql-driver/mysql"
)

// connector makes connections that know their socket.
type connector struct{ *mysql.Config }

// conn is a connection that can run a statement without package sql. That and the client wake several goroutines for
// each statement whose ctx can end, which takes longer than the statement.
type conn struct {
	mysqlConn
	socket net.Conn
}

type mysqlConn interface {
	sqldriver.Conn
	sqldriver.ConnBeginTx
	sqldriver.ConnPrepareContext
	sqldriver.ExecerContext
	sqldriver.NamedValueChecker
	sqldriver.QueryerContext
	sqldriver.SessionResetter
	sqldriver.Validator
}

// Driver implements [sqldriver.Connector].
func (c connector) Driver() sqldriver.Driver { return mysql.MySQLDriver{} }

// Connect implements [sqldriver.Connector].
func (c connector) Connect(ctx context.Context) (sqldriver.Conn, error) {
	made, config := &conn{}, c.Clone()
	config.DialFunc = func(ctx context.Context, network, addr string) (_ net.Conn, err error) {
		made.socket, err = c.DialFunc(ctx, network, addr)
		return made.socket, err
	}
	plain, err := mysql.NewConnector(config)
	if err != nil {
		return nil, err
	}
	inner, err := plain.Connect(ctx)
	made.mysqlConn, _ = inner.(mysqlConn) // it is one, unless there is an error
	return made, err
}

// within makes a call that knows no ctx. If ctx ends before, the connection is closed.
func within[T any](ctx context.Context, c *conn, call func() (T, error)) (T, error) {
	stop := context.AfterFunc(ctx, func() { _ = c.socket.Close() })
	answer, err := call()
	if !stop() {
		return answer, ctx.Err()
	}
	return answer, err
}

// run gives the first value that a statement answers, or nil.
func (c *conn) run(ctx context.Context, statement string) (sqldriver.Value, error) {
	return within(ctx, c, func() (sqldriver.Value, error) {
		answer := []sqldriver.Value{nil}
		rows, err := c.QueryContext(context.Background(), statement, nil)
		if err == nil {
			if err = rows.Next(answer); errors.Is(err, io.EOF) {
				err = nil
			}
			err = cmp.Or(err, rows.Close())
		}
		return answer[0], err
	})
}

// prepared is a statement that runs so too.
type prepared struct {
	sqldriver.Stmt
	conn *conn
}

// PrepareContext implements [sqldriver.ConnPrepareContext].
func (c *conn) PrepareContext(ctx context.Context, statement string) (sqldriver.Stmt, error) {
	s, err := c.mysqlConn.PrepareContext(ctx, statement)
	return prepared{s, c}, err
}

// ExecContext implements [sqldriver.StmtExecContext].
func (p prepared) ExecContext(ctx context.Context, args []sqldriver.NamedValue) (sqldriver.Result, error) {
	s, _ := p.Stmt.(sqldriver.StmtExecContext) // it is one
	return within(ctx, p.conn, func() (sqldriver.Result, error) { return s.ExecContext(context.Background(), args) })
}
