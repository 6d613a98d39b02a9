package etcdlock

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"regexp"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

const defaultDialTimeout = 10 * time.Second

// parseURL converts a URL in the format described by [OpenStore] to a client configuration.
func parseURL(url string) (*clientv3.Config, error) {
	url, err := normalizeEndpoints(url)
	if err != nil {
		return nil, err
	}
	u := dsn.Parse(url, "2379", "etcd", "etcd+unix")
	u.Alias("cacert", "ca", nil)
	u.Alias("connect_timeout", "dial-timeout", nil)
	if u.Enum("insecure-skip-tls-verify", "false", "true") == "true" {
		u.Alias("insecure-skip-tls-verify", "tls", map[string]string{"true": "skip-verify"})
	}
	credentials := u.Credentials()
	config := &clientv3.Config{
		Endpoints:   u.Hosts,
		TLS:         u.TLS(),
		DialTimeout: cmp.Or(u.Duration("dial-timeout", 0), defaultDialTimeout),
		DialOptions: []grpc.DialOption{grpc.WithNoProxy()},
		Logger:      zap.NewNop(),

		// Pings are off by default. Health checks find a dead connection sooner, and a ping that times out on a slow one
		// would abort the renewals in flight.
		DialKeepAliveTime:    u.Duration("keepalive-time", 0),
		DialKeepAliveTimeout: u.Duration("keepalive-timeout", 20*time.Second),
	}
	switch hasPath := u.Path != "" && u.Path != "/"; {
	case u.Scheme == "etcd+unix" && hasPath:
		config.Endpoints = []string{"unix://" + u.Path}
	case u.Scheme == "etcd+unix":
		u.Errorf("the socket path is missing")
	case hasPath:
		u.Errorf("a path is not supported; use the prefix option to separate applications")
	case config.TLS != nil:
		config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(dialForTLS))
	}
	config.Username, config.Password, err = credentials()
	if err == nil && (config.Username == "") != (config.Password == "") {
		u.Errorf("a user and a password must be given together")
	}
	if config.Username != "" {
		l := &login{credentials: credentials}
		config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(l.intercept))
	}
	return config, cmp.Or(u.Err(), err)
}

// dialForTLS opens a TCP connection on which a rejected client certificate cannot look like an outage.
func dialForTLS(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return dsn.KeepAlerts(conn), nil
}

// endpointScheme matches the scheme of one endpoint in a list, together with the preceding delimiter.
var endpointScheme = regexp.MustCompile(`(^|[@,])(https?|unixs?)://`)

// normalizeEndpoints rewrites an etcdctl-style endpoint list, optionally preceded by "etcd://", so that it has a single
// scheme. For example, "https://a,https://b" becomes "etcds://a,b". Other URLs are returned unchanged.
func normalizeEndpoints(url string) (string, error) {
	list, query, _ := strings.Cut(url, "?")
	list, requireTLS := strings.CutPrefix(strings.TrimPrefix(list, "etcd://"), "etcds://")
	matches := endpointScheme.FindAllStringSubmatch(list, -1)
	if matches == nil {
		return url, nil
	}
	kind := matches[0][2]
	for _, match := range matches {
		if match[2] != kind {
			return "", fmt.Errorf("%w URL: endpoints mix %s:// and %s://; use one scheme", driver.ErrInvalid, kind, match[2])
		}
	}
	scheme := "etcd"
	if requireTLS || strings.HasSuffix(kind, "s") {
		scheme += "s"
	}
	if strings.HasPrefix(kind, "unix") {
		if len(matches) > 1 {
			return "", fmt.Errorf("%w URL: only one Unix socket is supported", driver.ErrInvalid)
		}
		scheme += "+unix"
	}
	list = strings.ReplaceAll(endpointScheme.ReplaceAllString(list, "$1"), "/,", ",")
	return scheme + "://" + list + "?" + query, nil
}
