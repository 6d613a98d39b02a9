package mysqllock

import (
	"context"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/holdfast-go/holdfast/internal/socket"
)

// dialer uses TCP keepalives that detect a vanished host within 11 seconds.
var dialer = net.Dialer{
	KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: 2 * time.Second, Count: 3},
}

// A connector opens connections to whichever of the configured servers is writable.
type connector struct {
	*config
	primary atomic.Int64 // the index of the address to try first
}

// Driver implements [sqldriver.Connector].
func (c *connector) Driver() sqldriver.Driver { return mysql.MySQLDriver{} }

// Connect implements [sqldriver.Connector].
func (c *connector) Connect(ctx context.Context) (sqldriver.Conn, error) {
	var errs []error
	for i := c.primary.Load(); ; {
		conn, err := c.connect(ctx, c.addrs[i])
		if err == nil {
			c.primary.Store(i)
			return conn, nil
		}
		if len(c.addrs) > 1 {
			err = fmt.Errorf("%s: %w", c.addrs[i], err)
		}
		// Advance even if ctx is done, so that an unresponsive server cannot use up every call's timeout.
		next := (i + 1) % int64(len(c.addrs))
		c.primary.CompareAndSwap(i, next)
		if errs = append(errs, err); len(errs) == len(c.addrs) || ctx.Err() != nil {
			return nil, errors.Join(errs...)
		}
		i = next
	}
}

// connect returns a connection to addr, or errReadOnly if that server is not writable.
func (c *connector) connect(ctx context.Context, addr string) (_ sqldriver.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.mysql.Timeout)
	defer cancel()
	config := c.mysql.Clone()
	if config.User, config.Passwd, err = c.login(); err != nil {
		return nil, err
	}
	config.Addr, config.DialFunc, config.Logger = addr, socket.DiscardOnClose(dialer.DialContext), &mysql.NopLogger{}
	config.MultiStatements = c.mode != modeLease
	config.RejectReadOnly = true
	// Short lock timeouts keep abandoned statements from piling up in the server while a table is locked.
	err = config.Apply(mysql.AddParam("autocommit", "1"),
		mysql.AddParam("lock_wait_timeout", "1"), mysql.AddParam("innodb_lock_wait_timeout", "3"))
	if err != nil {
		return nil, err
	}
	inner, err := mysql.NewConnector(config)
	if err != nil {
		return nil, err
	}
	conn, err := inner.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := checkPrimary(ctx, conn); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

func checkPrimary(ctx context.Context, conn sqldriver.Conn) error {
	queryer, _ := conn.(sqldriver.QueryerContext) // every connection from the driver implements it
	rows, err := queryer.QueryContext(ctx, "SELECT 1 FROM DUAL WHERE NOT "+readOnlySQL, nil)
	if err != nil {
		return err
	}
	if err = rows.Next(make([]sqldriver.Value, 1)); errors.Is(err, io.EOF) {
		err = errReadOnly
	}
	return errors.Join(err, rows.Close())
}
