// Package mysqltest starts real MariaDB servers for tests and benchmarks: on free
// ports of 127.0.0.1, in folders of their own, and ended with the process.
package mysqltest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// Server is one server. Its user root has no password, and its database is "test".
type Server struct {
	Port int
	Dir  string // of its data and its log

	args    []string
	process testserver.Process
}

// Start starts a server. args follow ours.
func Start(args ...string) (*Server, error) {
	dir, err := testserver.TempDir("mysqltest")
	if err != nil {
		return nil, err
	}
	s := &Server{Dir: dir}
	s.process.Log = filepath.Join(dir, "log")
	if err = s.create(); err == nil {
		for range 100 {
			s.Port = testserver.FreePort()
			s.args = append([]string{
				"--no-defaults", "--user=root", "--datadir=" + filepath.Join(dir, "data"), "--tmpdir=" + dir,
				"--socket=" + filepath.Join(dir, "socket"), "--bind-address=127.0.0.1", "--port=" + strconv.Itoa(s.Port),
				"--skip-name-resolve", "--max-connections=1000", "--innodb-buffer-pool-size=64M", "--skip-log-bin",
			}, args...)
			if err = s.Launch(); !errors.Is(err, testserver.ErrExited) {
				break
			}
		}
	}
	if err != nil {
		s.Remove()
		return nil, err
	}
	return s, nil
}

// create makes the folder of the data.
func (s *Server) create() error {
	data := filepath.Join(s.Dir, "data")
	cmd := exec.Command("mariadb-install-db", "--no-defaults", "--user=root", "--datadir="+data,
		"--auth-root-authentication-method=normal", "--skip-name-resolve")
	cmd.Env = append(os.Environ(), "TMPDIR="+s.Dir) // servers remove each other's files elsewhere
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("tests need MariaDB (Debian: apt-get install mariadb-server-core mariadb-client-core): %w: %s",
			err, text)
	}
	return nil
}

// Launch starts the server, again if it was killed, and returns when it answers.
func (s *Server) Launch() error {
	if err := s.process.Start(exec.Command("mariadbd", s.args...)); err != nil {
		return err
	}
	return s.process.WaitReady(s.answers)
}

// answers tells whether it greets. The socket is in our folder, so it is our server.
func (s *Server) answers() bool {
	return greets("unix", filepath.Join(s.Dir, "socket")) && greets("tcp", s.Addr())
}

func greets(network, addr string) bool {
	conn, err := net.Dial(network, addr)
	if err != nil {
		return false
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	n, err := conn.Read(make([]byte, 100))
	return n > 4 && err == nil
}

// Addr is host:port.
func (s *Server) Addr() string { return testserver.Addr(s.Port) }

// URL opens its database.
func (s *Server) URL() string { return "mysql://root@" + s.Addr() + "/test" }

// Signal sends one, such as SIGSTOP.
func (s *Server) Signal(sig syscall.Signal) error { return s.process.Signal(sig) }

// Kill ends it as a crash does.
func (s *Server) Kill() { s.process.Kill() }

// Restart kills it and starts it again.
func (s *Server) Restart() error {
	s.Kill()
	return s.Launch()
}

// Remove ends it and removes its folder.
func (s *Server) Remove() {
	s.Kill()
	_ = os.RemoveAll(s.Dir)
}
