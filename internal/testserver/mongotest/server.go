// Package mongotest runs MongoDB servers for tests, on free loopback ports. HOLDFAST_TEST_MONGODB selects another
// directory under .tools than the default.
package mongotest

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// group installs the server.
const group testserver.Group = "mongodb"

// Server is a mongod process. It keeps its data on Restart.
type Server struct{ *testserver.Server }

// Frugal returns the arguments that make mongod use little memory and CPU time.
func Frugal() []string {
	return []string{
		"--nounixsocket", "--quiet", "--wiredTigerCacheSizeGB=0.25", "--slowms=5000",
		"--setParameter=diagnosticDataCollectionEnabled=false", "--setParameter=scramSHA256IterationCount=5000",
	}
}

// Start starts a server with additional arguments and waits until it is listening. With --replSet, the caller must
// initiate the set.
func Start(args ...string) (*Server, error) {
	dir, err := group.Version("mongodb-8.3", "HOLDFAST_TEST_MONGODB")
	if err != nil {
		return nil, err
	}
	mongod := filepath.Join(dir, "bin", "mongod")
	s, err := testserver.NewServer("mongotest")
	if err != nil {
		return nil, err
	}
	s.Command = func() *exec.Cmd {
		defaults := append(Frugal(), "--dbpath", s.Dir, "--bind_ip=127.0.0.1", "--port", strconv.Itoa(s.Port))
		return exec.Command(mongod, append(defaults, args...)...)
	}
	s.Ready = func() bool {
		conn, err := net.Dial("tcp", s.Addr())
		if err != nil {
			return false
		}
		return conn.Close() == nil
	}
	if err := s.Start(); err != nil {
		s.Close()
		return nil, fmt.Errorf("start mongod: %w", err)
	}
	return &Server{s}, nil
}

// URL returns the store URL of a standalone server.
func (s *Server) URL() string { return "mongodb://" + s.Addr() }
