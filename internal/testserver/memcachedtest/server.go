// Package memcachedtest runs memcached servers for tests, on free loopback ports.
package memcachedtest

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// group installs the server.
const group testserver.Group = "memcached"

// Server is a memcached server. It loses all data on Restart.
type Server struct{ *testserver.Server }

// Start starts a server with additional arguments and waits until it is listening. With the arguments "-s" and a path,
// it listens on that Unix socket instead of a port.
func Start(args ...string) (*Server, error) {
	account, err := user.Current()
	if err != nil {
		return nil, err
	}
	s, err := testserver.NewServer("memcachedtest")
	if err != nil {
		return nil, err
	}
	// memcached writes its PID file once it is listening, whether or not it requires TLS or a password.
	pidFile := filepath.Join(s.Dir, "pid")
	s.Command = func() *exec.Cmd {
		_ = os.Remove(pidFile)
		defaults := []string{"-u", account.Username, "-P", pidFile}
		if !slices.Contains(args, "-s") {
			defaults = append(defaults, "-l", "127.0.0.1", "-p", strconv.Itoa(s.Port), "-U", "0")
		}
		return group.Command("memcached", append(defaults, args...)...)
	}
	s.Ready = func() bool {
		_, err := os.Stat(pidFile)
		return err == nil
	}
	if err := s.Start(); err != nil {
		s.Close()
		return nil, fmt.Errorf("start memcached (Debian package memcached): %w", err)
	}
	return &Server{s}, nil
}

// URL returns the store URL.
func (s *Server) URL() string { return "memcached://" + s.Addr() }
