package memcachelock

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// AcceptLostLocks is the equivalent of accept=lost-locks. The store then works with a server that evicts locks when it
// is full. Without this option, an acquire on a server that was started without -M returns [driver.ErrUnsafe].
func AcceptLostLocks() Option {
	return func(s *store) error {
		s.accepted = driver.LostLocks
		return nil
	}
}

const evictionWarning = "When memcached is full, it evicts locks that are in use, which gives two holders. " +
	"Give the locks a server of their own, and start it with -M (--disable-evictions)."

// dialForGrant is like dial, but fails if the server must not grant locks. A restart closes every connection, so one
// check covers all the acquires on it.
func (s *store) dialForGrant(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := s.client.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	conn = dsn.KeepAlerts(conn) // for the application's own dialer; see endpoint.connect
	err = s.checkEviction(ctx, conn)
	if err == nil && s.grace > 0 {
		err = s.checkUptime(ctx, conn)
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// checkEviction returns a [driver.ErrUnsafe] if the server says that it evicts items, unless that is accepted.
func (s *store) checkEviction(ctx context.Context, conn net.Conn) error {
	settings, err := readStats(ctx, conn, "stats settings")
	if err != nil && !strings.Contains(err.Error(), "_ERROR") { // a proxy may reject the argument
		return err
	}
	evicts := settings["evictions"] == "on"
	s.evicts.Store(evicts)
	if evicts && !s.accepted.Includes(driver.LostLocks) {
		return driver.LostLocks.Refusal(evictionWarning)
	}
	return nil
}

// readStats returns the response to a stats command, which is empty if a proxy does not know the command. It closes
// conn if ctx is done first.
func readStats(ctx context.Context, conn net.Conn, command string) (map[string]string, error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := io.WriteString(conn, command+"\r\n"); err != nil {
		return nil, err
	}
	stats := map[string]string{}
	for reader := bufio.NewReader(conn); ; {
		line, err := reader.ReadString('\n')
		switch fields := strings.Fields(line); {
		case err != nil:
			return nil, err
		case len(fields) > 1 && fields[0] == "STAT":
			stats[fields[1]] = strings.Join(fields[2:], " ")
		case line == "END\r\n", line == "ERROR\r\n":
			return stats, nil
		default:
			return nil, fmt.Errorf("unexpected response %q to %s", line, command)
		}
	}
}
