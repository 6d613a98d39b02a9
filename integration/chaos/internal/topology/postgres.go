//go:build linux

package topology

import (
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the administrative connection

	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
)

func postgresTopology() Topology {
	t := sqlTopology("postgres", "lease", newPostgres)
	t.Faults = append(t.Faults, crashBackend)
	return t
}

// postgres uses streaming replication. Clients list both hosts in their URL.
type postgres struct {
	sqlPair

	network *sandbox.Network
}

func newPostgres(c Config, mode string) (Cluster, error) {
	const adminDSN = "postgres://postgres@%s/postgres?sslmode=disable"
	p := &postgres{sqlPair{config: c, mode: mode, driver: "pgx", adminDSN: adminDSN}, c.Network}
	if err := p.addHosts(c.Network, "postgres"); err != nil {
		return nil, err
	}
	const nobody = 65534 // PostgreSQL refuses to run as root
	p.primary.UID, p.replica.UID = nobody, nobody
	err := p.primary.Run(p.tool("initdb", "-U", "postgres", "-E", "UTF8", "--locale=C", "--no-sync", "--wal-segsize=1")...)
	if err != nil {
		return nil, err
	}
	return p, p.primary.WriteFile("data/pg_hba.conf", "host all all all trust\nhost replication all all trust\n")
}

// tool returns the command line for a PostgreSQL program.
func (p *postgres) tool(name string, args ...string) []string {
	return append([]string{sandbox.Tools + "/postgresql-18/bin/" + name, "-D", "data"}, args...)
}

func (p *postgres) command(h *sandbox.Host) []string {
	return p.tool("postgres", "-h", h.IP, "-k", "", "--shared_buffers=32MB", "--wal_keep_size=32MB",
		"--max_connections=400", "--primary_conninfo=user=postgres host="+p.except(h)[0].IP)
}

func (p *postgres) URL() string {
	return p.url("postgres://postgres@" + sandbox.IPs(p.servers) + "/postgres?sslmode=disable")
}

// Repair rebuilds a stopped replica from a base backup, because it may be a former primary whose data has diverged.
func (p *postgres) Repair() error {
	if err := (servers{p.primary}).start("postgres", p.command, p.ping); err != nil {
		return err
	}
	if !p.replica.Running("postgres") {
		backup := p.tool("pg_basebackup", "-h", p.primary.IP, "-U", "postgres", "-c", "fast", "--no-sync", "--no-manifest")
		if err := errors.Join(os.RemoveAll(p.replica.Dir+"/data"), p.replica.Run(backup...)); err != nil {
			return err
		}
	}
	if err := p.startReplica(); err != nil {
		return err
	}
	return retry("wait for replication", func() error {
		return p.expectRow(p.primary, "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'")
	})
}

func (p *postgres) startReplica() error {
	if err := p.replica.Run("touch", "data/standby.signal"); err != nil {
		return err
	}
	return servers{p.replica}.start("postgres", p.command, p.ping)
}

// setCommitDelay makes the standby synchronous and moves it away. The end of the fault moves it back.
func (p *postgres) setCommitDelay(d time.Duration) error {
	standbys := ""
	if d > 0 {
		standbys = "*"
		if err := p.network.Delay(p.replica, d); err != nil {
			return err
		}
	}
	err := p.exec(p.primary, "ALTER SYSTEM SET synchronous_standby_names = '"+standbys+"'")
	if err := errors.Join(err, p.exec(p.primary, "SELECT pg_reload_conf()")); err != nil {
		return err
	}
	return retry("change the standby's mode", func() error {
		return p.expectRow(p.primary, "SELECT 1 FROM pg_stat_replication WHERE (sync_state = 'sync') = $1", d > 0)
	})
}

// crashBackend has a backend start a shell that kills it.
func (p *postgres) crashBackend() error {
	err := p.exec(p.primary, "COPY (SELECT 1) TO PROGRAM 'kill -KILL $PPID'")
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.Join(errors.New("the backend did not crash"), err)
	}
	return nil
}

func (p *postgres) promote(*sandbox.Host) error {
	p.swapRoles()
	return p.expectRow(p.primary, "SELECT 1 WHERE pg_promote()")
}

// switchover shuts the primary down cleanly, which sends all of its WAL. It restarts as a standby before the promotion,
// so that clients find it running but read-only.
func (p *postgres) switchover(from, to *sandbox.Host) error {
	p.swapRoles()
	if err := errors.Join(from.Stop(syscall.SIGINT), p.startReplica()); err != nil {
		return err
	}
	return p.expectRow(to, "SELECT 1 WHERE pg_promote()")
}
