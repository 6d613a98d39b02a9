package pgtest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

// Pooler is a PgBouncer that has two connections to a server, and gives each transaction any of them.
type Pooler struct {
	url     string
	process testserver.Process
}

// StartPooler starts a PgBouncer in front of the server.
func (s *Server) StartPooler() (*Pooler, error) {
	p := &Pooler{process: testserver.Process{Log: filepath.Join(filepath.Dir(s.Dir), "pooler")}}
	path, err := exec.LookPath("pgbouncer")
	if err != nil {
		return nil, fmt.Errorf("tests need PgBouncer (Debian: apt-get install pgbouncer): %w", err)
	}
	for range 100 {
		port := testserver.FreePort()
		addr := testserver.Addr(port)
		p.url = strings.Replace(s.URL(), testserver.Addr(s.Port), addr, 1)
		config := p.process.Log + ".ini"
		err = os.WriteFile(config, fmt.Appendf(nil, `
[databases]
* = host=127.0.0.1 port=%d user=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 2
max_client_conn = 500
`, s.Port, port), 0o644)
		if err == nil {
			err = p.process.Start(s.command(path, config))
		}
		if err == nil {
			err = p.process.WaitReady(func() bool {
				c, err := net.Dial("tcp", addr)
				return err == nil && c.Close() == nil
			})
		}
		if !errors.Is(err, testserver.ErrExited) {
			return p, err
		}
	}
	return nil, testserver.ErrExited
}

// URL opens the database postgres through the pooler.
func (p *Pooler) URL() string { return p.url }

// Remove ends the pooler.
func (p *Pooler) Remove() { p.process.Kill() }
