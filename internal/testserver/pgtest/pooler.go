//go:build linux

package pgtest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

const poolerConfig = `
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
%s
`

// Pooler is a PgBouncer in transaction pooling mode with two server connections.
type Pooler struct{ *testserver.Server }

// StartPooler starts a PgBouncer in front of the server. Each setting is a line for its configuration file.
func (s *Server) StartPooler(settings ...string) (*Pooler, error) {
	path, err := testserver.All.Program("pgbouncer")
	if err != nil {
		return nil, err
	}
	p, err := testserver.NewServer("pgbouncer")
	if err != nil {
		return nil, err
	}
	p.Command = func() *exec.Cmd {
		config := filepath.Join(s.Dir, "pgbouncer.ini") // s.Dir is accessible to UID
		cmd := command(path, config)
		text := fmt.Appendf(nil, poolerConfig, s.Port, p.Port, strings.Join(settings, "\n"))
		if err := os.WriteFile(config, text, 0o644); err != nil {
			cmd.Err = err
		}
		return cmd
	}
	p.Ready = func() bool {
		conn, err := net.Dial("tcp", p.Addr())
		return err == nil && conn.Close() == nil
	}
	if err := p.Start(); err != nil {
		p.Close()
		return nil, err
	}
	return &Pooler{p}, nil
}

// URL returns the URL that connects to the database postgres through the pooler.
func (p *Pooler) URL() string { return "postgres://postgres@" + p.Addr() + "/postgres" }
