// Package zktest starts real ZooKeeper servers for tests and benchmarks, on free loopback ports and in folders of
// their own. They end with the process.
package zktest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// The jars of Debian's packages. TLS needs those of netty that the package of ZooKeeper leaves out.
const (
	jars    = "/usr/share/java/"
	jar     = jars + "zookeeper.jar"
	classes = jar + ":" + jars + "slf4j-nop.jar:" + jars + "netty-codec.jar:" + jars + "netty-resolver.jar"
)

// Server is one ZooKeeper.
type Server struct {
	Port int
	Dir  string
	java []string // arguments of java

	process testserver.Process
}

func newServer() (*Server, error) {
	dir, err := testserver.TempDir("zktest")
	s := &Server{Dir: dir, Port: testserver.FreePort()}
	s.process.Log = filepath.Join(dir, "log")
	return s, err
}

// Start starts one server, with more arguments for java.
func Start(java ...string) (*Server, error) {
	var last error
	for range 20 { // the port may be taken meanwhile
		s, err := newServer()
		if err != nil {
			return nil, err
		}
		s.java = java
		if err = s.configure(); err == nil {
			err = s.Start()
		}
		if err == nil {
			return s, nil
		}
		s.Remove()
		if last = err; errors.Is(err, os.ErrNotExist) || errors.Is(err, exec.ErrNotFound) {
			break
		}
	}
	return nil, last
}

func (s *Server) configure(lines ...string) error {
	config := append([]string{
		"tickTime=200", "dataDir=" + filepath.Join(s.Dir, "data"), fmt.Sprintf("clientPort=%d", s.Port),
		"clientPortAddress=127.0.0.1", "admin.enableServer=false", "4lw.commands.whitelist=*", "maxClientCnxns=0",
		"minSessionTimeout=400", "maxSessionTimeout=120000",
	}, lines...)
	return os.WriteFile(filepath.Join(s.Dir, "zoo.cfg"), []byte(strings.Join(config, "\n")+"\n"), 0o600)
}

// Begin starts the server with its data, and does not wait until it serves.
func (s *Server) Begin() error {
	if _, err := os.Stat(jar); err != nil {
		return fmt.Errorf("tests need Debian's zookeeper and default-jre-headless (make servers): %w", err)
	}
	args := append([]string{ // with the quick compiler alone, as a test's server does not live long
		"-Xmx128m", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-XX:TieredStopAtLevel=1", "-Dzookeeper.forceSync=no",
		"-cp", classes,
	}, s.java...)
	args = append(args, "org.apache.zookeeper.server.quorum.QuorumPeerMain", filepath.Join(s.Dir, "zoo.cfg"))
	if err := s.process.Start(exec.Command("java", args...)); err != nil { //nolint:noctx // ended by Kill
		return fmt.Errorf("tests need java (Debian: apt-get install default-jre-headless): %w", err)
	}
	return nil
}

// Start is Begin, and waits until the server serves.
func (s *Server) Start() error {
	if err := s.Begin(); err != nil {
		return err
	}
	return s.process.WaitReady(func() bool { return s.Mode() != "" && strings.Contains(s.Word("conf"), s.Dir) })
}

// Word sends the server a command of four letters. It gives "" if there is no answer.
func (s *Server) Word(word string) string {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(context.Background(), "tcp", s.Addr())
	if err != nil {
		return ""
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
	if _, err := conn.Write([]byte(word)); err != nil {
		return ""
	}
	var answer strings.Builder
	buffer := make([]byte, 1<<12)
	for {
		n, err := conn.Read(buffer)
		answer.Write(buffer[:n])
		if err != nil {
			return answer.String()
		}
	}
}

// Mode is leader, follower or standalone; "" if it does not serve.
func (s *Server) Mode() string {
	_, rest, _ := strings.Cut(s.Word("srvr"), "Mode: ")
	mode, _, _ := strings.Cut(rest, "\n")
	return mode
}

// Addr is the address for clients.
func (s *Server) Addr() string { return testserver.Addr(s.Port) }

// URL opens it, under the root /holdfast.
func (s *Server) URL() string { return "zookeeper://" + s.Addr() + "/holdfast" }

// Kill ends it as a crash does.
func (s *Server) Kill() { s.process.Kill() }

// Signal sends it a signal, if it runs.
func (s *Server) Signal(sig syscall.Signal) error { return s.process.Signal(sig) }

// Restart kills it and starts it again with its data.
func (s *Server) Restart() error {
	s.Kill()
	return s.Start()
}

// Remove ends it and deletes its data.
func (s *Server) Remove() {
	s.Kill()
	_ = os.RemoveAll(s.Dir)
}
