package testserver

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
)

// Server is a [Process] with a data directory and a loopback port. Fixtures embed it and supply Command and Ready.
type Server struct {
	Process

	Dir  string
	Port int // chosen by the first Start if zero

	Command func() *exec.Cmd // returns the command line for the current Dir and Port
	Ready   func() bool      // reports whether the server is accepting requests
}

// NewServer creates the data directory for a server, using name as its prefix.
func NewServer(name string) (*Server, error) {
	dir, err := TempDir(name)
	if err != nil {
		return nil, err
	}
	return &Server{Process: Process{Log: filepath.Join(dir, "server.log")}, Dir: dir}, nil
}

// Start starts the server unless it is running, and waits until it is ready. If Port is zero, Start picks a free
// port, and picks again if another process takes it first.
func (s *Server) Start() error {
	pickPort := s.Port == 0
	for attempt := 1; ; attempt++ {
		if pickPort {
			s.Port = FreePort()
		}
		if err := s.Process.Start(s.Command()); err != nil {
			return err
		}
		if err := s.WaitReady(s.Ready); !errors.Is(err, ErrExited) || !pickPort || attempt == 3 {
			return err
		}
	}
}

// Addr returns the server's address as "host:port".
func (s *Server) Addr() string { return Addr(s.Port) }

// Restart kills the server and starts it again with the same port and data.
func (s *Server) Restart() error {
	s.Kill()
	return s.Start()
}

// Close kills the server and removes its data directory.
func (s *Server) Close() {
	s.Kill()
	_ = os.RemoveAll(s.Dir)
}
