package pglock

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/sqldialect"
)

const (
	singleHostConnectTimeout = 5 * time.Second
	multiHostConnectTimeout  = 2 * time.Second // leaves time to try the next host within one request

	// cancelGracePeriod is how long a canceled request may take to finish cleanly.
	cancelGracePeriod = 100 * time.Millisecond

	// onPrimary begins every message to the server.
	onPrimary = sqldialect.OnPrimary
)

// baseSettings override the server's, the role's and the application's defaults on the store's connections.
var baseSettings = map[string]string{
	"default_transaction_isolation": "read committed",
	"idle_session_timeout":          "0",
	"lock_timeout":                  "0",
	"statement_timeout":             "0",
	"transaction_timeout":           "0",

	// Without this, a blocked backend would not notice that its client has exited.
	"client_connection_check_interval": "250ms",
}

// A connector opens connections to the current primary. When a new connection reveals that another server has taken
// over, it closes the connections to the previous one, which may never respond again.
type connector struct {
	config *pgxpool.Config

	mu       sync.Mutex
	settings map[string]string
	servers  map[*pgconn.PgConn]string // for each connection, the start time of its server
}

// newConnector takes ownership of config and adapts it for locking. The settings are applied on top of baseSettings.
func newConnector(config *pgxpool.Config, settings map[string]string) *connector {
	c := &connector{config: config, settings: maps.Clone(baseSettings), servers: map[*pgconn.PgConn]string{}}
	maps.Copy(c.settings, settings)

	config.MinConns, config.MinIdleConns = 0, 0
	config.MaxConnIdleTime, config.HealthCheckPeriod = time.Minute, time.Minute
	// A ping would add a round trip to the hand-off. Requests retry on a stale connection instead.
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	// The application's per-use hooks could reset the session's settings.
	config.PrepareConn, config.BeforeAcquire, config.AfterRelease = nil, nil, nil //nolint:staticcheck // still honored
	afterConnect := config.AfterConnect
	config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		ctx, cancel := context.WithTimeout(ctx, driver.RequestTimeout)
		defer cancel()
		if afterConnect != nil {
			if err := afterConnect(ctx, conn); err != nil {
				return err
			}
		}
		return c.configure(ctx, conn)
	}

	cc := config.ConnConfig
	if countHosts(cc) > 1 {
		cc.ConnectTimeout = cmp.Or(cc.ConnectTimeout, multiHostConnectTimeout)
	}
	cc.ConnectTimeout = cmp.Or(cc.ConnectTimeout, singleHostConnectTimeout)
	cc.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	cc.OnNotification = nil
	cc.OnPgError = func(_ *pgconn.PgConn, err *pgconn.PgError) (keepOpen bool) {
		return err.Code != readOnlyTransaction && !strings.EqualFold(cmp.Or(err.SeverityUnlocalized, err.Severity), "FATAL")
	}
	params := map[string]string{"application_name": "holdfast"}
	maps.Copy(params, cc.RuntimeParams)
	params["client_encoding"], params["standard_conforming_strings"] = "UTF8", "on" // required by the simple protocol
	cc.RuntimeParams = params
	return c
}

func countHosts(cc *pgx.ConnConfig) int {
	hosts := map[string]bool{fmt.Sprint(cc.Host, ":", cc.Port): true}
	for _, f := range cc.Fallbacks {
		hosts[fmt.Sprint(f.Host, ":", f.Port)] = true
	}
	return len(hosts)
}

// connect opens a connection outside the pool.
func (c *connector) connect(ctx context.Context) (*pgx.Conn, error) {
	cc := c.config.ConnConfig.Copy()
	if c.config.BeforeConnect != nil {
		if err := c.config.BeforeConnect(ctx, cc); err != nil {
			return nil, err
		}
	}
	conn, err := pgx.ConnectConfig(ctx, cc)
	if err != nil {
		return nil, err
	}
	if err := c.config.AfterConnect(ctx, conn); err != nil {
		c.disconnect(conn)
		return nil, err
	}
	return conn, nil
}

// disconnect closes a connection that is not in the pool. If a request was interrupted, it waits briefly for pgx to
// cancel it on the server.
func (c *connector) disconnect(conn *pgx.Conn) {
	if c.config.BeforeClose != nil {
		c.config.BeforeClose(conn)
	}
	ctx, cancel := context.WithTimeout(context.Background(), cancelGracePeriod)
	defer cancel()
	_ = conn.Close(ctx)
	select {
	case <-conn.PgConn().CleanupDone():
	case <-ctx.Done():
		_ = rawConn(conn.PgConn()).Close()
	}
}

// set changes a setting for subsequent calls to configure.
func (c *connector) set(name, value string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.settings[name] = value
}

// configureSQL skips settings that the server's version lacks. Behind a pooler, which reports a made-up process ID, it
// skips all of them, because they would leak to other clients.
const configureSQL = `
SELECT extract(epoch FROM pg_postmaster_start_time())::text, count(set_config(name, value, false))
FROM unnest($1::text[], $2::text[]) AS setting (name, value)
WHERE current_setting(name, true) IS NOT NULL AND pg_backend_pid() = $3::bigint`

// configure applies the settings to conn and records its server as the current primary.
func (c *connector) configure(ctx context.Context, conn *pgx.Conn) error {
	server, err := c.applySettings(ctx, conn)
	if sqlState(err) == invalidParameterValue {
		c.set("client_connection_check_interval", "0") // not available on every operating system
		server, err = c.applySettings(ctx, conn)
	}
	if err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for other, otherServer := range c.servers {
		select {
		case <-other.CleanupDone():
			delete(c.servers, other)
		default:
			if otherServer != server {
				_ = rawConn(other).Close()
			}
		}
	}
	c.servers[conn.PgConn()] = server
	return nil
}

func (c *connector) applySettings(ctx context.Context, conn *pgx.Conn) (server string, err error) {
	var names, values []string
	c.mu.Lock()
	for name, value := range c.settings {
		names, values = append(names, name), append(values, value)
	}
	c.mu.Unlock()
	row := conn.QueryRow(ctx, configureSQL, pgx.QueryExecModeSimpleProtocol, names, values, int64(conn.PgConn().PID()))
	err = row.Scan(&server, nil)
	return server, err
}

// rawConn returns the network connection beneath any TLS layer. Unlike conn, it is safe for concurrent use.
func rawConn(conn *pgconn.PgConn) net.Conn {
	if tlsConn, ok := conn.Conn().(*tls.Conn); ok {
		return tlsConn.NetConn()
	}
	return conn.Conn()
}
