//go:build linux

package pgtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

const pgpoolConfig = `
backend_clustering_mode = 'streaming_replication'
load_balance_mode = on
listen_addresses = '127.0.0.1'
port = %[1]d
pcp_listen_addresses = ''
pcp_port = %[1]d
socket_dir = '%[2]s'
pcp_socket_dir = '%[2]s'
logdir = '%[2]s'
pid_file_name = '%[2]s/pgpool.pid'
pool_passwd = ''
sr_check_period = 0
sr_check_user = 'postgres'
max_pool = 1
`

// Pgpool is a Pgpool-II that balances reads evenly over its servers.
type Pgpool struct{ *testserver.Server }

// StartPgpool starts a Pgpool-II in front of a primary and its standbys, given in any order. Each setting is a line
// for pgpool.conf.
func StartPgpool(servers []*Server, settings ...string) (*Pgpool, error) {
	path, err := testserver.All.Program("pgpool")
	if err != nil {
		return nil, err
	}
	base, err := testserver.NewServer("pgpool")
	if err != nil {
		return nil, err
	}
	p := &Pgpool{base}
	p.Command = func() *exec.Cmd {
		var text strings.Builder
		fmt.Fprintf(&text, pgpoolConfig, p.Port, p.Dir)
		for i, s := range servers {
			fmt.Fprintf(&text, "backend_hostname%[1]d = '127.0.0.1'\nbackend_port%[1]d = %[2]d\nbackend_weight%[1]d = 1\n",
				i, s.Port)
		}
		fmt.Fprintln(&text, strings.Join(settings, "\n"))
		config := filepath.Join(p.Dir, "pgpool.conf")
		cmd := exec.Command(path, "-n", "-D", "-f", config, "-F", os.DevNull)
		if err := os.WriteFile(config, []byte(text.String()), 0o644); err != nil {
			cmd.Err = err
		}
		return cmd
	}
	p.Ready = func() bool {
		log, _ := os.ReadFile(p.Log)
		return strings.Contains(string(log), "successfully started")
	}
	if err := p.Start(); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// URL returns the URL that connects to the database postgres through Pgpool-II.
func (p *Pgpool) URL() string { return "postgres://postgres@" + p.Addr() + "/postgres" }

// Close stops Pgpool-II and removes its files.
func (p *Pgpool) Close() {
	_ = p.Signal(syscall.SIGQUIT) // SIGKILL would leave its child processes running
	_ = testserver.WaitFor("Pgpool-II to exit", p.Exited)
	p.Server.Close()
}
