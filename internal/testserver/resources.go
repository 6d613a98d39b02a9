package testserver

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync/atomic"
)

// DataRoot is the parent of new data directories. The default is in memory.
var DataRoot = "/dev/shm"

// TempDir creates a directory for server data under [DataRoot], or else in the system's temporary directory.
func TempDir(prefix string) (string, error) {
	if dir, err := os.MkdirTemp(DataRoot, prefix); err == nil {
		return dir, nil
	}
	return os.MkdirTemp("", prefix)
}

// nextPort starts at an offset derived from the process ID, so that concurrent test binaries rarely collide.
var nextPort atomic.Int64

func init() { nextPort.Store(int64(os.Getpid() % 1000 * 20)) }

// FreePort returns an unused port, or 0 if there is none. The port is below the ephemeral range, so no outgoing
// connection can take it while a server restarts. The same applies to the Redis Cluster bus port, 10,000 higher.
func FreePort() int {
	const first, ports = 10_000, 10_000
	for range ports {
		port := first + int(nextPort.Add(1)%ports)
		if l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", Addr(port)); err == nil {
			_ = l.Close()
			return port
		}
	}
	return 0
}

// Addr returns the loopback address for port.
func Addr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
