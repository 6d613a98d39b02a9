package pglock

import (
	"context"
	"errors"
	"io"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// reachPostmaster returns nil once the server of conn has answered a cancel request. The connection must come from a
// configuration that was passed to [trackCancelRequests].
//
// CancelRequest alone does not do that. It dials the connection's remote address, which through a tunnel is not the
// server's, and it reports success if the wait for the answer fails.
func reachPostmaster(ctx context.Context, conn *pgconn.PgConn) error {
	var request cancelConn
	err := conn.CancelRequest(context.WithValue(ctx, cancelKey{}, &request))
	return errors.Join(err, request.readErr)
}

type cancelKey struct{}

// A cancelConn is the connection of one cancel request.
type cancelConn struct {
	net.Conn
	readErr error
}

func (c *cancelConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && !errors.Is(err, io.EOF) { // the postmaster answers by closing the connection
		c.readErr = err
	}
	return n, err
}

// trackCancelRequests prepares config's connections for [reachPostmaster].
func trackCancelRequests(config *pgxpool.Config) {
	beforeConnect := config.BeforeConnect
	config.BeforeConnect = func(ctx context.Context, cc *pgx.ConnConfig) error {
		if beforeConnect != nil {
			if err := beforeConnect(ctx, cc); err != nil {
				return err
			}
		}
		cc.DialFunc = redialForCancel(cc.DialFunc)
		return nil
	}
}

// redialForCancel wraps dial for one connection, and sends [reachPostmaster] to the address that it dialed last.
func redialForCancel(dial pgconn.DialFunc) pgconn.DialFunc {
	var lastNetwork, lastAddr string
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		request, ok := ctx.Value(cancelKey{}).(*cancelConn)
		if !ok {
			lastNetwork, lastAddr = network, addr
			return dial(ctx, network, addr)
		}
		conn, err := dial(ctx, lastNetwork, lastAddr)
		if err != nil {
			return nil, err
		}
		request.Conn = conn
		return request, nil
	}
}
