package goredislock

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/driverkit/socket"
	"github.com/holdfast-go/holdfast/store/redislock/internal/connlimit"
)

// probeTimeout limits how long the search for the cause of a hang-up can delay a retry.
const probeTimeout = time.Second

// errHungUp is the result if the server has room again, which happens all the time while clients come and go.
var errHungUp = fmt.Errorf("%w: the server is running but closed the connection, possibly because of maxclients",
	driver.ErrRefused)

func isHangUp(reply any) bool {
	err, _ := reply.(error)
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.EPIPE) || socket.IsReset(err)
}

// findRefusal returns a [driver.ErrRefused] if the server that has just hung up on a command for key is running, and
// otherwise nil.
//
// go-redis takes the error of a server at its connection limit to mean that HELLO is not supported, and discards it.
// A hook could see that error, but would stay in the application's client forever, so this asks the server again.
func (c client) findRefusal(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, server := range c.serversFor(ctx, key) {
		if err := probe(ctx, server); errors.Is(err, driver.ErrRefused) {
			return err
		}
	}
	return nil
}

// serversFor returns the settings for dialing each server that a command for key may have needed.
func (c client) serversFor(ctx context.Context, key string) (servers []*redis.Options) {
	switch c := c.UniversalClient.(type) {
	case *redis.Client:
		return []*redis.Options{c.Options()}
	case *redis.ClusterClient:
		if node, err := c.MasterForKey(ctx, key); err == nil {
			return []*redis.Options{node.Options()}
		}
		// The client could not get the slot map from any of its initial addresses.
		o := c.Options()
		for _, addr := range o.Addrs {
			servers = append(servers, &redis.Options{Network: "tcp", Addr: addr, Dialer: o.Dialer, TLSConfig: o.TLSConfig})
		}
	}
	return servers
}

// probe sends a PING on a new connection, and returns a [driver.ErrRefused] if the server is running.
func probe(ctx context.Context, server *redis.Options) error {
	dial := server.Dialer
	if dial == nil {
		dial = redis.NewDialer(server)
	}
	raw, err := dial(ctx, server.Network, server.Addr)
	if err != nil {
		return err
	}
	conn := connlimit.Detect(raw)
	defer conn.Close() //nolint:errcheck // only the reply matters
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	_, _ = io.WriteString(conn, "*1\r\n$4\r\nPING\r\n") // the read fails too
	reply, err := bufio.NewReader(conn).ReadString('\n')
	if strings.HasPrefix(reply, "+PONG") || strings.HasPrefix(reply, "-NOAUTH") {
		return errHungUp
	}
	return err
}
