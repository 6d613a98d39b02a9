package testserver

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync"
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

// FreePort chooses among these ports. Each process begins in a block of its own, which is more than most need.
const (
	firstPort = 10_000
	ports     = 10_000
	blockSize = 1000
)

var (
	portsTried atomic.Int64
	blockClaim net.PacketConn //nolint:unused // keeps the socket from being garbage collected
)

// ownBlock returns the offset of a block that no other process has claimed, or an arbitrary one if all are taken. A
// port looks free while its server is starting or restarting, so concurrent test binaries must keep out of each other's
// way. The claim is a UDP socket, which ends with the process and is no obstacle to a TCP server.
var ownBlock = sync.OnceValue(func() (offset int) {
	for i := range ports / blockSize {
		offset = (os.Getpid() + i) % (ports / blockSize) * blockSize
		if conn, err := (&net.ListenConfig{}).ListenPacket(context.Background(), "udp", Addr(firstPort+offset)); err == nil {
			blockClaim = conn
			return offset
		}
	}
	return os.Getpid() % ports
})

// FreePort returns an unused port, or 0 if there is none. The port is below the ephemeral range, so no outgoing
// connection can take it while a server restarts. The same applies to the Redis Cluster bus port, 10,000 higher.
func FreePort() int {
	for range ports {
		port := firstPort + (ownBlock()+int(portsTried.Add(1)))%ports
		if l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", Addr(port)); err == nil {
			_ = l.Close()
			return port
		}
	}
	return 0
}

// Addr returns the loopback address for port.
func Addr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
