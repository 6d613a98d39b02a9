// Package redistest starts Redis or Valkey servers for tests: standalone, under Sentinel, or as a Cluster. Each has
// its own data directory and loopback port.
//
// The environment variable HOLDFAST_TEST_REDIS selects the version. It names a directory under .tools, such as
// "valkey-9.1", or is "system" for the redis-server in PATH.
package redistest

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// group installs the server.
const group testserver.Group = "redis"

const defaultVersion = "redis-8.8"

// executable returns the path of the selected server executable.
func executable() (string, error) {
	if os.Getenv("HOLDFAST_TEST_REDIS") == "system" {
		return testserver.Matrix.Program("redis-server")
	}
	dir, err := group.Version(defaultVersion, "HOLDFAST_TEST_REDIS")
	return filepath.Join(dir, "bin", "redis-server"), err
}

// Server is a Redis server or a sentinel.
type Server struct {
	*testserver.Server
	TLSPort int // 0 without TLS
}

// Start starts a server with additional command-line arguments. Persistence is off unless they enable it.
func Start(args ...string) (*Server, error) { return StartTLS(nil, args...) }

// StartTLS is like [Start], but the server also listens on a TLS port unless t is nil.
func StartTLS(t *TLS, args ...string) (*Server, error) {
	return start(t, "save \"\"\nrepl-diskless-sync-delay 0\n", args)
}

// StartReplica starts a replica of primary and waits for the initial synchronization.
func StartReplica(primary *Server, args ...string) (*Server, error) {
	return startReplica(nil, primary, args)
}

func startReplica(t *TLS, primary *Server, args []string) (*Server, error) {
	s, err := StartTLS(t, append([]string{"--replicaof", "127.0.0.1", strconv.Itoa(primary.peerPort())}, args...)...)
	if err != nil {
		return nil, err
	}
	synchronized := func() bool { return s.Info("master_link_status") == "up" }
	if err := testserver.WaitFor("the replica to synchronize", synchronized); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func start(t *TLS, config string, args []string) (*Server, error) {
	binary, err := executable()
	if err != nil {
		return nil, err
	}
	base, err := testserver.NewServer("redistest")
	if err != nil {
		return nil, err
	}
	s := &Server{Server: base}
	if t != nil {
		s.TLSPort = testserver.FreePort()
		config += t.config(s.TLSPort)
	}
	file := filepath.Join(s.Dir, "redis.conf")
	s.Command = func() *exec.Cmd {
		common := []string{file, "--port", strconv.Itoa(s.Port), "--bind", "127.0.0.1", "--dir", s.Dir}
		return exec.Command(binary, append(common, args...)...)
	}
	s.Ready = func() bool { // the file name rules out another test's server on the same port
		info, _ := s.Do("INFO")
		return strings.Contains(info, file) && !strings.Contains(info, "\nloading:1")
	}
	if err = os.WriteFile(file, []byte(config), 0o600); err == nil {
		err = s.Start()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// URL returns the store URL for the plain port.
func (s *Server) URL() string { return "redis://" + s.Addr() }

// TLSAddr returns the address of the TLS port as "host:port".
func (s *Server) TLSAddr() string { return testserver.Addr(s.TLSPort) }

// peerPort returns the port that the server announces to its peers and clients.
func (s *Server) peerPort() int { return cmp.Or(s.TLSPort, s.Port) }

// hostList returns the servers' addresses, separated by commas.
func hostList(servers []*Server) string {
	addrs := make([]string, len(servers))
	for i, s := range servers {
		addrs[i] = testserver.Addr(s.peerPort())
	}
	return strings.Join(addrs, ",")
}
