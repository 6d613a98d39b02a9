package goredislock

import (
	"context"
	"net"
	"syscall"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast/store/redislock/internal/connlimit"
)

// A dialFunc is the type of go-redis's option Dialer.
type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// serverOptions returns the options that say how to reach a server and log in. It leaves out those for the pool,
// timeouts, caching and replica reads, which the application has chosen for its own commands.
func serverOptions(o *redis.Options) *redis.Options {
	return &redis.Options{
		Network: o.Network, Addr: o.Addr, Dialer: detectLimit(o), DialTimeout: o.DialTimeout, TLSConfig: o.TLSConfig,
		Protocol: o.Protocol, DB: o.DB, ClientName: o.ClientName, OnConnect: o.OnConnect,
		Username: o.Username, Password: o.Password, AuthEmptyPassword: o.AuthEmptyPassword,

		CredentialsProvider:          o.CredentialsProvider,
		CredentialsProviderContext:   o.CredentialsProviderContext,
		StreamingCredentialsProvider: o.StreamingCredentialsProvider,
		DisableIdentity:              o.DisableIdentity || o.DisableIndentity, //nolint:staticcheck // still honored
	}
}

// clusterOptions is like serverOptions, for a Cluster.
func clusterOptions(o *redis.ClusterOptions) *redis.ClusterOptions {
	own := &redis.ClusterOptions{
		Addrs: o.Addrs, ClusterSlots: o.ClusterSlots, Dialer: o.Dialer, DialTimeout: o.DialTimeout, TLSConfig: o.TLSConfig,
		Protocol: o.Protocol, ClientName: o.ClientName, OnConnect: o.OnConnect,
		Username: o.Username, Password: o.Password, AuthEmptyPassword: o.AuthEmptyPassword,

		CredentialsProvider:          o.CredentialsProvider,
		CredentialsProviderContext:   o.CredentialsProviderContext,
		StreamingCredentialsProvider: o.StreamingCredentialsProvider,
		DisableIdentity:              o.DisableIdentity || o.DisableIndentity, //nolint:staticcheck // still honored

		NewClient: func(node *redis.Options) *redis.Client {
			node.Dialer = detectLimit(node)
			return o.NewClient(node)
		},
	}
	if o.ClusterSlots != nil { // it may ask the sentinels, which announce a failover only to the application's client
		own.ClusterStateReloadInterval = failoverPollInterval
	}
	return own
}

// detectLimit returns a server's dialer, with connections that report the server's connection limit. go-redis would
// take that error to mean that HELLO is not supported, and report only the hang-up that follows.
func detectLimit(o *redis.Options) dialFunc {
	dial := o.Dialer
	if dial == nil {
		dial = redis.NewDialer(o)
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		raw, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return keepSocket(raw, connlimit.Detect(raw)), nil
	}
}

// keepSocket returns wrapped, with access to the socket of raw if that has any. go-redis looks at the socket to find
// out whether the server has closed an idle connection.
func keepSocket(raw, wrapped net.Conn) net.Conn {
	if socket, ok := raw.(rawSocket); ok {
		return socketConn{wrapped, socket}
	}
	return wrapped
}

type rawSocket = syscall.Conn

type socketConn struct {
	net.Conn
	rawSocket
}
