// Package mysqltest starts MySQL and MariaDB servers for tests and benchmarks.
package mysqltest

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// These groups install the servers.
const (
	mysqlGroup   testserver.Group = "mysql"
	mariaDBGroup testserver.Group = "mariadb"
)

// Server is a MySQL or MariaDB server with an empty database named test. The root user may connect from any host
// without a password. The binary log is off unless the server is started with --log-bin.
type Server struct {
	*testserver.Server
	MariaDB bool
}

// Start starts MySQL with the given additional options. The environment variable HOLDFAST_TEST_MYSQL selects the
// installation: a directory in .tools (by default mysql-8.4), or "system" for the system's MariaDB.
func Start(args ...string) (*Server, error) {
	if os.Getenv("HOLDFAST_TEST_MYSQL") == "system" {
		return StartMariaDB(args...)
	}
	dir, err := mysqlGroup.Version("mysql-8.4", "HOLDFAST_TEST_MYSQL")
	if err != nil {
		return nil, err
	}
	return start(installation{binary: filepath.Join(dir, "bin", "mysqld")}, args)
}

// StartMariaDB starts the system's MariaDB with the given additional options.
func StartMariaDB(args ...string) (*Server, error) {
	binary, err := mariaDBGroup.Program("mariadbd")
	if err != nil {
		return nil, err
	}
	return start(installation{binary: binary, mariaDB: true}, args)
}

func start(in installation, args []string) (*Server, error) {
	template, err := in.template()
	if err != nil {
		return nil, err
	}
	base, err := testserver.NewServer("mysqltest")
	if err != nil {
		return nil, err
	}
	s := &Server{Server: base, MariaDB: in.mariaDB}
	s.Command = func() *exec.Cmd {
		port := strconv.Itoa(s.Port)
		cmd := exec.Command(in.binary, slices.Concat(in.options(s.Dir), []string{
			"--socket=" + s.Socket(), "--bind-address=127.0.0.1", "--port=" + port, "--server-id=" + port,
			"--max-connections=1000",
		}, args)...)
		cmd.Env = append(os.Environ(), in.env...)
		return cmd
	}
	// The socket proves that the server on the port is this one.
	s.Ready = func() bool { return sendsHandshake("unix", s.Socket()) && sendsHandshake("tcp", s.Addr()) }
	if err = os.CopyFS(s.DataDir(), os.DirFS(template)); err == nil {
		err = s.Start()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

func sendsHandshake(network, addr string) bool {
	conn, err := net.Dial(network, addr)
	if err != nil {
		return false
	}
	defer conn.Close() //nolint:errcheck // nothing was written
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}

// URL returns the store URL for the test database.
func (s *Server) URL() string { return "mysql://root@" + s.Addr() + "/test" }

// DSN returns the go-sql-driver/mysql data source name for the test database.
func (s *Server) DSN() string { return "root@tcp(" + s.Addr() + ")/test" }

// Socket returns the path of the server's Unix socket.
func (s *Server) Socket() string { return filepath.Join(s.Dir, "socket") }

// DataDir returns the server's data directory. MySQL keeps its self-signed certificates there.
func (s *Server) DataDir() string { return filepath.Join(s.Dir, "data") }
