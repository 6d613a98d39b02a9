//go:build linux

// Package pgtest starts real PostgreSQL servers for tests and benchmarks.
//
// The environment variable HOLDFAST_TEST_POSTGRES selects the installation: a directory name under .tools, or "system"
// for the newest Debian package. The default is postgresql-18.
package pgtest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// group installs the server.
const group testserver.Group = "postgres"

// UID is the user that runs the server when the tests run as root, which PostgreSQL does not allow. It is "nobody".
const UID = 65534

// BinDir returns the directory that contains the selected installation's programs.
func BinDir() (string, error) {
	if os.Getenv("HOLDFAST_TEST_POSTGRES") != "system" {
		dir, err := group.Version("postgresql-18", "HOLDFAST_TEST_POSTGRES")
		return filepath.Join(dir, "bin"), err
	}
	dirs, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if dirs == nil {
		return "", testserver.Matrix.Missing("the system's PostgreSQL")
	}
	return slices.Max(dirs), nil
}

// command returns a command that runs the program at path, as [UID] if the caller is root.
func command(path string, args ...string) *exec.Cmd {
	argv := append([]string{path}, args...)
	if os.Getuid() == 0 {
		id := strconv.Itoa(UID)
		setpriv := []string{"setpriv", "--reuid=" + id, "--regid=" + id, "--clear-groups", "--pdeathsig=KILL"}
		if !worldExecutable(path) {
			// The installation is under a directory such as /root. The secure bit makes access(2) honor the capability.
			setpriv = append(setpriv,
				"--securebits=+no_setuid_fixup", "--inh-caps=+dac_override", "--ambient-caps=+dac_override")
		}
		argv = append(setpriv, argv...)
	}
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = "/"
	return cmd
}

// worldExecutable reports whether any user may execute path and enter the directories above it.
func worldExecutable(path string) bool {
	resolved, _ := filepath.EvalSymlinks(path)
	for _, p := range []string{path, resolved} {
		for ; p != filepath.Dir(p); p = filepath.Dir(p) {
			if info, err := os.Stat(p); err != nil || info.Mode()&0o001 == 0 {
				return false
			}
		}
	}
	return true
}

// Server is a PostgreSQL server. Its superuser is postgres and needs no password. Its Unix socket is in Dir.
type Server struct {
	*testserver.Server

	binDir string
}

// Start initializes and starts a server. The args, such as "-c", "fsync=off", are appended to its command line.
func Start(args ...string) (*Server, error) {
	return start(args, (*Server).initialize)
}

// template is a tar archive of a new data directory. Extracting it is much faster than running initdb again.
var template struct {
	sync.Mutex
	archive []byte
}

func (s *Server) initialize() error {
	template.Lock()
	defer template.Unlock()
	if template.archive != nil {
		extract := exec.Command("tar", "-xf", "-", "-C", s.Dir)
		extract.Stdin, extract.Stderr = bytes.NewReader(template.archive), os.Stderr
		return extract.Run()
	}
	err := s.Run("initdb", "-D", s.DataDir(), "-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync")
	if err == nil {
		template.archive, err = exec.Command("tar", "-cf", "-", "-C", s.Dir, "data").Output()
	}
	return err
}

// StartStandby starts a hot standby that replicates asynchronously from primary.
func StartStandby(primary *Server) (*Server, error) {
	return start(nil, func(s *Server) error {
		return s.Run("pg_basebackup", "-D", s.DataDir(), "-R", "-c", "fast", "--no-sync", "-d", primary.URL())
	})
}

// start creates the data directory with initialize and starts a server on it.
func start(args []string, initialize func(*Server) error) (*Server, error) {
	binDir, err := BinDir()
	if err != nil {
		return nil, err
	}
	base, err := testserver.NewServer("pgtest")
	if err != nil {
		return nil, err
	}
	s := &Server{Server: base, binDir: binDir}
	s.Command = func() *exec.Cmd {
		return command(filepath.Join(binDir, "postgres"), append([]string{
			"-D", s.DataDir(), "-h", "127.0.0.1", "-p", strconv.Itoa(s.Port), "-k", s.Dir,
			"-c", "max_connections=500", "-c", "shared_buffers=32MB", "-c", "dynamic_shared_memory_type=mmap",
		}, args...)...)
	}
	s.Ready = func() bool {
		pid, state := s.status()
		return state == "ready" && syscall.Kill(pid, 0) == nil
	}
	if os.Getuid() == 0 {
		err = os.Chown(s.Dir, UID, UID)
	}
	if err == nil {
		err = initialize(s)
	}
	if err == nil {
		err = s.Start()
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// URL returns the URL that connects to the database postgres as the superuser.
func (s *Server) URL() string { return "postgres://postgres@" + s.Addr() + "/postgres" }

// DataDir returns the server's data directory.
func (s *Server) DataDir() string { return filepath.Join(s.Dir, "data") }

// Run runs a program from the server's installation, such as pg_dump. An error includes the program's output.
func (s *Server) Run(program string, args ...string) error {
	if output, err := command(filepath.Join(s.binDir, program), args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, output)
	}
	return nil
}

// Promote turns a standby into a primary and waits until it accepts writes.
func (s *Server) Promote() error { return s.Run("pg_ctl", "promote", "--wait", "-D", s.DataDir()) }

// Demote restarts the server as a standby that follows no primary.
func (s *Server) Demote() error {
	if err := os.WriteFile(filepath.Join(s.DataDir(), "standby.signal"), nil, 0o644); err != nil {
		return err
	}
	return s.Restart()
}

// Pause stops all of the server's processes until resume is called.
func (s *Server) Pause() (resume func()) {
	resumePostmaster := s.Server.Pause() // first, so that it forks no more children
	children := s.children()
	signal := func(sig syscall.Signal) {
		for _, pid := range children {
			_ = syscall.Kill(pid, sig)
		}
	}
	signal(syscall.SIGSTOP)
	return func() {
		signal(syscall.SIGCONT)
		resumePostmaster()
	}
}

// Restart kills the server and starts it again with the same port and data.
func (s *Server) Restart() error {
	s.Kill()
	var err error
	timeoutErr := testserver.WaitFor("the old server's backends to exit", func() bool {
		err = s.Start()
		return !errors.Is(err, testserver.ErrExited)
	})
	return errors.Join(err, timeoutErr)
}

// Close stops the server and removes its data.
func (s *Server) Close() {
	_ = s.Signal(syscall.SIGQUIT) // SIGKILL would leak its shared memory
	_ = testserver.WaitFor("the server to exit", func() bool {
		pid, _ := s.status()
		return pid == 0 || syscall.Kill(pid, 0) != nil
	})
	s.Server.Close()
}

// status returns the process ID and state recorded in postmaster.pid, or zero values if the file is incomplete.
func (s *Server) status() (pid int, state string) {
	const pidLine, stateLine = 0, 7
	content, _ := os.ReadFile(filepath.Join(s.DataDir(), "postmaster.pid"))
	lines := strings.Split(string(content), "\n")
	if len(lines) <= stateLine {
		return 0, ""
	}
	pid, _ = strconv.Atoi(lines[pidLine])
	return pid, strings.TrimSpace(lines[stateLine])
}

// children returns the process IDs of the postmaster's children.
func (s *Server) children() []int {
	postmaster, _ := s.status()
	if postmaster == 0 {
		return nil
	}
	var pids []int
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		stat, _ := os.ReadFile(path)
		_, rest, _ := strings.Cut(string(stat), ") ")
		if fields := strings.Fields(rest); len(fields) > 1 && fields[1] == strconv.Itoa(postmaster) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			pids = append(pids, pid)
		}
	}
	return pids
}
