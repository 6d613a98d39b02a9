// Package pgtest starts real PostgreSQL servers for tests, each in a folder of its own on a free port of 127.0.0.1.
package pgtest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// Server is one server. Its superuser is postgres, who needs no password.
type Server struct {
	Port int
	Dir  string // of its data, and of its log beside it

	bin     string
	args    []string
	process testserver.Process
}

// Start starts a server. args are more arguments, such as "-c", "fsync=off".
func Start(args ...string) (*Server, error) {
	return start(args, func(s *Server) error {
		return s.run("initdb", "-D", s.Dir, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync")
	})
}

// StartStandby starts a hot standby of another server.
func StartStandby(primary *Server) (*Server, error) {
	return start(nil, func(s *Server) error {
		return s.run("pg_basebackup", "-D", s.Dir, "-R", "-c", "fast", "--no-sync", "-d", primary.URL())
	})
}

func start(args []string, fill func(*Server) error) (*Server, error) {
	found, err := filepath.Glob("/usr/lib/postgresql/*/bin")
	if err != nil || found == nil {
		return nil, errors.New("tests need PostgreSQL (Debian: apt-get install postgresql)")
	}
	dir, err := testserver.TempDir("pgtest")
	if err != nil {
		return nil, err
	}
	s := &Server{Dir: filepath.Join(dir, "data"), bin: slices.Max(found)}
	s.process.Log = filepath.Join(dir, "log")
	if id, e := user.Lookup("postgres"); e == nil && os.Getuid() == 0 {
		uid, _ := strconv.Atoi(id.Uid)
		err = os.Chown(dir, uid, -1)
	}
	if err == nil {
		err = fill(s)
	}
	if err == nil {
		err = testserver.ErrExited
	}
	for try := 0; errors.Is(err, testserver.ErrExited) && try < 100; try++ { // until a port is free
		s.Port = testserver.FreePort()
		s.args = append([]string{
			"-D", s.Dir, "-p", strconv.Itoa(s.Port), "-k", "", "-c", "listen_addresses=127.0.0.1",
			"-c", "max_connections=500", "-c", "dynamic_shared_memory_type=mmap",
		}, args...)
		err = s.Launch()
	}
	if err != nil {
		s.Remove()
		return nil, err
	}
	return s, nil
}

// command is one of the server's programs, which refuse to run as root.
func (s *Server) command(path string, args ...string) *exec.Cmd {
	words := append([]string{path}, args...)
	if os.Getuid() == 0 {
		words = append([]string{
			"setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--pdeathsig=KILL", "--",
		}, words...)
	}
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = filepath.Dir(s.Dir)
	return cmd
}

func (s *Server) run(name string, args ...string) error {
	if text, err := s.command(filepath.Join(s.bin, name), args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, text)
	}
	return nil
}

// Launch starts the server, again if it was killed, and returns when it answers.
func (s *Server) Launch() error {
	if err := s.process.Start(s.command(filepath.Join(s.bin, "postgres"), s.args...)); err != nil {
		return err
	}
	return s.process.WaitReady(func() bool {
		pid, state := s.status()
		return state == "ready" && syscall.Kill(pid, 0) == nil
	})
}

// status is what the server writes down of itself.
func (s *Server) status() (pid int, state string) {
	text, _ := os.ReadFile(filepath.Join(s.Dir, "postmaster.pid"))
	lines := append(strings.Split(string(text), "\n"), make([]string, 8)...)
	pid, _ = strconv.Atoi(lines[0])
	return pid, strings.TrimSpace(lines[7])
}

// URL opens the database postgres as its superuser.
func (s *Server) URL() string { return "postgres://postgres@" + testserver.Addr(s.Port) + "/postgres" }

// processes are the server's, the first of them its parent.
func (s *Server) processes() []int {
	parent, _ := s.status()
	all := []int{parent}
	stats, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range stats {
		text, _ := os.ReadFile(path)
		_, rest, _ := strings.Cut(string(text), ") ")
		if words := strings.Fields(rest); len(words) > 1 && words[1] == strconv.Itoa(parent) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			all = append(all, pid)
		}
	}
	return all
}

// Pause stops all processes of the server until resume is called.
func (s *Server) Pause() (resume func()) {
	_ = s.process.Signal(syscall.SIGSTOP) // so that there are no new ones
	all := s.processes()
	signal := func(sig syscall.Signal) {
		for _, pid := range all {
			_ = syscall.Kill(pid, sig)
		}
	}
	signal(syscall.SIGSTOP)
	return func() { signal(syscall.SIGCONT) }
}

// Kill ends the server as a crash does.
func (s *Server) Kill() { s.process.Kill() }

// Restart kills the server and starts it again.
func (s *Server) Restart() error {
	s.Kill()
	var err error
	late := testserver.WaitFor("the end of the old server's processes", func() bool {
		err = s.Launch()
		return !errors.Is(err, testserver.ErrExited)
	})
	return errors.Join(err, late)
}

// Remove ends the server and removes its folder.
func (s *Server) Remove() {
	_ = s.process.Signal(syscall.SIGQUIT) // it frees its shared memory
	_ = testserver.WaitFor("its end", func() bool {
		pid, _ := s.status()
		return pid == 0 || syscall.Kill(pid, 0) != nil
	})
	s.process.Kill()
	_ = os.RemoveAll(filepath.Dir(s.Dir))
}
