// Package zktest runs ZooKeeper servers for tests and benchmarks. To use Debian's package instead of the default
// version, set HOLDFAST_TEST_ZOOKEEPER to "system".
package zktest

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// group installs the server.
const group testserver.Group = "zookeeper"

// Version is the ZooKeeper release that the tests run by default.
const Version = "3.9.6"

// ClassPath returns the server's Java class path, or an error if the server is not installed.
func ClassPath() (string, error) {
	if os.Getenv("HOLDFAST_TEST_ZOOKEEPER") != "system" {
		dir, err := group.Tool("zookeeper-" + Version)
		return filepath.Join(dir, "*"), err
	}
	const dir = "/usr/share/java/"
	if _, err := os.Stat(dir + "zookeeper.jar"); err != nil {
		return "", testserver.Matrix.Missing("the system's ZooKeeper")
	}
	// TLS needs two Netty libraries that Debian's zookeeper.jar does not reference.
	return dir + "slf4j-simple.jar:" + dir + "zookeeper.jar:" + dir + "netty-codec.jar:" + dir + "netty-resolver.jar", nil
}

// Server is one ZooKeeper server. It allows session timeouts from 400 ms to 2 minutes.
type Server struct {
	*testserver.Server

	Config []string // additional lines for zoo.cfg, applied at the next start
}

// Start starts a standalone server with the given additional JVM flags.
func Start(jvmFlags ...string) (*Server, error) {
	s, err := New(jvmFlags...)
	if err != nil {
		return nil, err
	}
	if err := s.Start(); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// New is like [Start] but does not start the server.
func New(jvmFlags ...string) (*Server, error) {
	classPath, err := ClassPath()
	if err != nil {
		return nil, err
	}
	base, err := testserver.NewServer("zktest")
	if err != nil {
		return nil, err
	}
	s := &Server{Server: base}
	s.Command = func() *exec.Cmd { return s.command(classPath, jvmFlags) }
	s.Ready = func() bool { return s.Mode() != "" && strings.Contains(s.Admin("conf"), s.Dir) }
	return s, nil
}

func (s *Server) command(classPath string, jvmFlags []string) *exec.Cmd {
	config := append([]string{
		"tickTime=200", "dataDir=" + s.Dir, fmt.Sprintf("clientPort=%d", s.Port), "clientPortAddress=127.0.0.1",
		"admin.enableServer=false", "4lw.commands.whitelist=*", "maxClientCnxns=0", "forceSync=no", "preAllocSize=1024",
		"minSessionTimeout=400", "maxSessionTimeout=120000",
	}, s.Config...)
	file := filepath.Join(s.Dir, "zoo.cfg")
	cmd := group.Java(slices.Concat(jvmFlags, []string{
		"-cp", classPath, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
		"org.apache.zookeeper.server.quorum.QuorumPeerMain", file,
	})...)
	if err := os.WriteFile(file, []byte(strings.Join(config, "\n")+"\n"), 0o600); err != nil {
		cmd.Err = err
	}
	return cmd
}

// Admin sends a four-letter command such as "srvr" and returns the response, or "" if there is none.
func (s *Server) Admin(command string) string {
	conn, err := net.DialTimeout("tcp", s.Addr(), time.Second)
	if err != nil {
		return ""
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	_, _ = io.WriteString(conn, command)
	response, _ := io.ReadAll(conn)
	return string(response)
}

// Mode returns "leader", "follower", "read-only" or "standalone", or "" if the server is not accepting requests.
func (s *Server) Mode() string {
	_, rest, _ := strings.Cut(s.Admin("srvr"), "Mode: ")
	mode, _, _ := strings.Cut(rest, "\n")
	return mode
}

// URL returns the store URL for this server alone.
func (s *Server) URL() string { return Ensemble{s}.URL() }
