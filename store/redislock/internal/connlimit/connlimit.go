// Package connlimit recognizes a Redis server or sentinel that has reached its connection limit.
//
// Such a server accepts the connection, sends an error without waiting for a command, and hangs up. Client libraries
// report only the hang-up, which looks like an outage although the server's other clients still hold locks. On a TLS
// port, the server hangs up before the handshake, so there is nothing to recognize.
//
// See "Maximum Concurrent Connected Clients" in https://redis.io/docs/latest/develop/reference/clients/.
package connlimit

import (
	"bytes"
	"errors"
	"fmt"
	"net"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// replyPrefix is what the error of a Cluster node has in common with that of other servers.
const replyPrefix = "-ERR max number of clients"

// errLimit is joined because go-redis returns only what errors.Unwrap leaves of an error in its handshake.
var errLimit = errors.Join(fmt.Errorf(
	"%w: max number of clients reached; raise the server's maxclients or close other connections", driver.ErrRefused))

// Detect wraps a new connection so that Read returns [driver.ErrRefused] if the server is at its limit. Calls
// to Read must not overlap.
func Detect(conn net.Conn) net.Conn {
	// As with a TLS alert, a write that fails because of the hang-up must not keep the reply from being read.
	return &detector{Conn: dsn.KeepAlerts(conn)}
}

type detector struct {
	net.Conn
	admitted bool // anything that arrives from now on may be part of a stored value
	refused  bool // a client library may drop the first error, and read again
}

func (d *detector) Read(p []byte) (int, error) {
	if d.refused {
		return 0, errLimit
	}
	n, err := d.Conn.Read(p)
	if d.admitted || n == 0 {
		return n, err
	}
	if bytes.HasPrefix(p[:n], []byte(replyPrefix)) {
		d.refused = true
		return 0, errLimit
	}
	d.admitted = true
	return n, err
}
