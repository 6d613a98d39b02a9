//go:build linux

package pgtest

import (
	"os"
	"path/filepath"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// StartWALReceiver starts pg_receivewal as the synchronous standby of a server that was started with
// synchronous_standby_names=*. It connects to addr, which can be a relay that delays or holds back every commit. Stop
// it with Kill.
func (s *Server) StartWALReceiver(addr string) (*testserver.Process, error) {
	dir := filepath.Join(s.Dir, "received")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	if os.Getuid() == 0 {
		if err := os.Chown(dir, UID, UID); err != nil {
			return nil, err
		}
	}
	p := &testserver.Process{Log: dir + ".log"}
	url := "postgres://postgres@" + addr + "/postgres"
	err := p.Start(command(filepath.Join(s.binDir, "pg_receivewal"), "--synchronous", "-D", dir, "-d", url))
	return p, err
}
