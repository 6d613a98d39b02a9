// Package memcachedtest starts real memcached servers for tests, on free ports of 127.0.0.1.
package memcachedtest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// Server is one server.
type Server struct {
	Port int

	dir     string
	args    []string
	process testserver.Process
}

// Start starts a server. args follow ours.
func Start(args ...string) (*Server, error) {
	dir, err := testserver.TempDir("memcachedtest")
	if err != nil {
		return nil, err
	}
	s := &Server{dir: dir}
	s.process.Log = filepath.Join(dir, "log")
	for range 100 {
		s.Port = testserver.FreePort()
		s.args = append([]string{"-u", "nobody", "-l", "127.0.0.1", "-p", strconv.Itoa(s.Port), "-U", "0"}, args...)
		if err = s.Launch(); !errors.Is(err, testserver.ErrExited) {
			break
		}
	}
	if err != nil {
		s.Remove()
		return nil, err
	}
	return s, nil
}

// Launch starts the server, again if it was killed, and returns when it answers.
func (s *Server) Launch() error {
	cmd := exec.Command("memcached", s.args...)
	if err := s.process.Start(cmd); err != nil {
		return fmt.Errorf("tests need memcached (Debian: apt-get install memcached): %w", err)
	}
	return s.process.WaitReady(func() bool { return s.answers(cmd.Process.Pid) })
}

// answers tells whether it is our server that listens.
func (s *Server) answers(pid int) bool {
	conn, err := net.Dial("tcp", s.Addr())
	if err != nil {
		return false
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	_, _ = conn.Write([]byte("stats\r\n"))
	text := make([]byte, 100)
	n, _ := conn.Read(text)
	return strings.HasPrefix(string(text[:n]), fmt.Sprintf("STAT pid %d\r\n", pid))
}

// Addr is host:port.
func (s *Server) Addr() string { return testserver.Addr(s.Port) }

// URL opens it.
func (s *Server) URL() string { return "memcached://" + s.Addr() }

// Pause stops it until resume is called.
func (s *Server) Pause() (resume func()) {
	_ = s.process.Signal(syscall.SIGSTOP)
	return func() { _ = s.process.Signal(syscall.SIGCONT) }
}

// Restart kills it and starts it again, empty.
func (s *Server) Restart() error {
	s.process.Kill()
	return s.Launch()
}

// Remove ends it and removes its folder.
func (s *Server) Remove() {
	s.process.Kill()
	_ = os.RemoveAll(s.dir)
}
