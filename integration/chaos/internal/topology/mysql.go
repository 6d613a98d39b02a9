//go:build linux

package topology

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	_ "github.com/go-sql-driver/mysql" // the administrative connection

	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
)

// mysqlFlavor holds the differences between MySQL and MariaDB.
type mysqlFlavor struct {
	name         string
	install      []string
	server       []string
	binlogStatus string
	changeSource string // takes a host, a binary log file and a position
	delayCommits string // takes microseconds
}

func newMySQL(c Config, mode string) (Cluster, error) {
	mysqld := []string{
		sandbox.Tools + "/mysql-8.4/bin/mysqld", "--no-defaults", "--innodb-redo-log-capacity=16M",
		"--innodb-log-writer-threads=OFF", "--innodb-log-spin-cpu-pct-hwm=0", "--performance-schema=OFF", // to save CPU
	}
	return newMySQLPair(c, mode, mysqlFlavor{
		name:         "mysql",
		install:      slices.Concat(mysqld, []string{"--initialize-insecure"}),
		server:       append(mysqld, "--mysqlx=OFF", "--replica-parallel-workers=0"),
		binlogStatus: "SHOW BINARY LOG STATUS",
		changeSource: "CHANGE REPLICATION SOURCE TO SOURCE_USER='admin', SOURCE_HOST='%s', " +
			"SOURCE_LOG_FILE='%s', SOURCE_LOG_POS=%d",
		delayCommits: "SET GLOBAL binlog_group_commit_sync_delay = %d",
	})
}

func newMariaDB(c Config, mode string) (Cluster, error) {
	return newMySQLPair(c, mode, mysqlFlavor{
		name:         "mariadb",
		install:      []string{"mariadb-install-db", "--no-defaults", "--innodb-log-file-size=16M", "--skip-test-db"},
		server:       []string{"mariadbd", "--no-defaults", "--innodb-log-file-size=16M", "--binlog-format=ROW"},
		binlogStatus: "SHOW MASTER STATUS",
		changeSource: "CHANGE MASTER TO MASTER_USER='admin', MASTER_HOST='%s', MASTER_LOG_FILE='%s', MASTER_LOG_POS=%d",
		delayCommits: "SET GLOBAL binlog_commit_wait_count = IF(%[1]d > 0, 10000, 0), " +
			"GLOBAL binlog_commit_wait_usec = %[1]d",
	})
}

// mysql uses row-based replication. Clients find the primary through a host name, as with managed databases.
type mysql struct {
	sqlPair
	mysqlFlavor

	network *sandbox.Network
}

// Clients connect as an ordinary user, because read_only does not apply to administrators.
const mysqlInit = `SET sql_log_bin = 0;
CREATE DATABASE IF NOT EXISTS locks;
CREATE USER IF NOT EXISTS admin, locker;
GRANT ALL ON *.* TO admin;
GRANT ALL ON locks.* TO locker;
`

func newMySQLPair(c Config, mode string, flavor mysqlFlavor) (Cluster, error) {
	const adminDSN = "admin@tcp(%s)/?multiStatements=true&interpolateParams=true&sql_log_bin=0"
	m := &mysql{sqlPair{config: c, mode: mode, driver: "mysql", adminDSN: adminDSN}, flavor, c.Network}
	if err := m.addHosts(c.Network, flavor.name); err != nil {
		return nil, err
	}
	return m, errors.Join(
		m.primary.WriteFile("init.sql", mysqlInit),
		m.primary.Run(slices.Concat(m.install, m.commonFlags(m.primary))...),
		m.primary.Run("rm", "-f", "data/auto.cnf"), // each server needs its own UUID
		m.primary.Run("cp", "-a", ".", m.replica.Dir),
		m.network.Float(m.primary),
	)
}

func (m *mysql) commonFlags(h *sandbox.Host) []string {
	return []string{
		"--user=root", "--datadir=" + h.Dir + "/data", "--tmpdir=" + h.Dir, "--skip-name-resolve",
		"--innodb-buffer-pool-size=32M", "--innodb-use-native-aio=0",
	}
}

func (m *mysql) command(h *sandbox.Host) []string {
	return slices.Concat(m.server, m.commonFlags(h), []string{
		"--socket=" + h.Dir + "/socket", "--init-file=" + h.Dir + "/init.sql", "--max-connections=400",
		"--log-bin=binlog", "--sync-binlog=1", "--skip-slave-start", "--slave-exec-mode=IDEMPOTENT",
		fmt.Sprint("--server-id=", slices.Index(m.servers, h)+1), fmt.Sprint("--read-only=", h != m.primary),
	})
}

// URL has no host name, because Go caches /etc/hosts for up to 5 seconds, which would count toward every failover.
func (m *mysql) URL() string { return m.url("mysql://locker@" + sandbox.FloatingIP + "/locks") }

// Repair rebuilds the replica, which may be a former primary whose data has diverged. The copy need not be consistent,
// because the replica then replays the binary log idempotently from a position before it.
func (m *mysql) Repair() error {
	if err := m.start(m.name, m.command, m.ping); err != nil {
		return err
	}
	file, position, err := m.binlogPosition()
	if err != nil {
		return err
	}
	if err := m.exec(m.replica, "STOP REPLICA; RESET REPLICA ALL"); err != nil {
		return err
	}
	tables, err := m.query(m.primary, "SHOW TABLES FROM locks")
	for _, table := range tables {
		err = errors.Join(err, m.copyTable(fmt.Sprintf("locks.%s", table[0])))
	}
	if err != nil {
		return err
	}
	if err := m.exec(m.replica, fmt.Sprintf(m.changeSource+"; START REPLICA", m.primary.IP, file, position)); err != nil {
		return err
	}
	return m.waitForReplica()
}

func (m *mysql) copyTable(table string) error {
	definition, err := m.query(m.primary, "SHOW CREATE TABLE "+table)
	if err != nil {
		return err
	}
	rows, err := m.query(m.primary, "SELECT * FROM "+table)
	if err != nil {
		return err
	}
	// Clients that have cached the former primary's address still use its tables, so empty them instead of dropping them.
	create := strings.Replace(fmt.Sprintf("%s", definition[0][1]), "CREATE TABLE", "CREATE TABLE IF NOT EXISTS", 1)
	err = m.exec(m.replica, "USE locks; "+create+"; DELETE FROM "+table)
	if err != nil || len(rows) == 0 {
		return err
	}
	tuple := ",(" + strings.Repeat(",?", len(rows[0]))[1:] + ")"
	insert := "INSERT INTO " + table + " VALUES " + strings.Repeat(tuple, len(rows))[1:]
	return m.exec(m.replica, insert, slices.Concat(rows...)...)
}

func (m *mysql) binlogPosition() (file, position any, err error) {
	status, err := m.query(m.primary, m.binlogStatus)
	if err != nil {
		return nil, nil, err
	}
	return status[0][0], status[0][1], nil
}

// waitForReplica waits until the replica has applied everything that the primary has committed so far.
func (m *mysql) waitForReplica() error {
	file, position, err := m.binlogPosition()
	if err != nil {
		return err
	}
	return m.expectRow(m.replica, "SELECT 1 FROM DUAL WHERE MASTER_POS_WAIT(?, ?, 50) >= 0", file, position)
}

// setCommitDelay makes the primary wait before each group commit.
func (m *mysql) setCommitDelay(d time.Duration) error {
	return m.exec(m.primary, fmt.Sprintf(m.delayCommits, d.Microseconds()))
}

func (m *mysql) promote(*sandbox.Host) error {
	<-time.After(time.Second) // stands in for failure detection, during which the replica applies its relay log
	m.swapRoles()
	if err := m.exec(m.primary, "STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF"); err != nil {
		return err
	}
	return m.network.Float(m.primary)
}

// switchover leaves the old primary running, read-only and with its connections open.
func (m *mysql) switchover(from, _ *sandbox.Host) error {
	if err := errors.Join(m.exec(from, "SET GLOBAL read_only = ON"), m.waitForReplica()); err != nil {
		return err
	}
	return m.promote(from)
}
