package mysqllock

import (
	"context"
	"database/sql"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const openTimeout = 10 * time.Second

// open runs the checks of a new store. If they fail, it closes d.
func (d *database) open(ctx context.Context, checks operation) error {
	ctx, cancel := driver.WithTimeout(ctx, openTimeout)
	defer cancel()
	err := d.withConn(ctx, checks)
	if err != nil {
		_ = d.Close()
	}
	return driver.OpenError(err)
}

// checkServer verifies that the server can keep locks safely, records warnings in d.info, and creates or upgrades the
// schema if necessary. Otherwise it only reads, so that listing locks requires just the SELECT privilege.
func (d *database) checkServer(ctx context.Context, conn *sql.Conn) error {
	var name sql.NullString
	if err := queryPrimary(ctx, conn, "SELECT DATABASE(), "+readOnlySQL, &name); err != nil {
		return err
	}
	server, err := inspectServer(ctx, conn)
	if err != nil {
		return err
	}
	if err := server.check(d.mode); err != nil {
		return err
	}
	d.name = name.String
	d.mariaDB = server.isMariaDB()
	d.info.Warnings = append(server.warnings(d.mode), d.urlWarnings...)
	if d.schema == nil {
		return nil
	}
	if d.name == "" {
		return fmt.Errorf("%w connection: no database is selected; add one to the data source name", driver.ErrInvalid)
	}
	d.info.Location = "database " + d.name
	return d.checkSchema(ctx, conn)
}

// A serverConfig describes the settings and topology that affect the safety of locks.
type serverConfig struct {
	vars        map[string]string // system and status variables, by lowercase name
	isReplica   bool
	hasReplicas bool
}

func inspectServer(ctx context.Context, conn *sql.Conn) (*serverConfig, error) {
	s := &serverConfig{vars: map[string]string{}}
	for _, query := range []string{
		`SHOW VARIABLES WHERE variable_name IN ('version', 'autocommit', 'sql_mode', 'innodb_flush_log_at_trx_commit',
			'log_bin', 'sync_binlog', 'binlog_format', 'kill_idle_transaction', 'group_replication_group_name',
			'transaction_isolation', 'tx_isolation',
			'group_replication_single_primary_mode', 'group_replication_unreachable_majority_timeout')`,
		`SHOW GLOBAL STATUS WHERE variable_name IN ('wsrep_cluster_size', 'Slaves_connected',
			'Rpl_semi_sync_master_status', 'Rpl_semi_sync_source_status')`,
	} {
		err := forEachRow(ctx, conn, query, func(rows *sql.Rows) error {
			var name, value sql.NullString
			err := rows.Scan(&name, &value)
			s.vars[strings.ToLower(name.String)] = value.String
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	// The SHOW REPLICA statements need privileges that the user may lack, and they affect only the warnings.
	s.isReplica, _ = hasRows(ctx, conn, "SHOW REPLICA STATUS")
	if s.isMariaDB() {
		s.hasReplicas = s.number("slaves_connected") > 0
	} else {
		s.hasReplicas, _ = hasRows(ctx, conn, "SHOW REPLICAS")
	}
	return s, nil
}

// number returns the value of a numeric variable, or 0 if the server does not have it.
func (s *serverConfig) number(name string) int {
	n, _ := strconv.Atoi(s.vars[name])
	return n
}

func (s *serverConfig) isOn(name string) bool { return s.vars[name] == "ON" }

func (s *serverConfig) isMariaDB() bool { return strings.Contains(s.vars["version"], "MariaDB") }

// isolationVariable returns the name of the isolation level's variable, which MariaDB changed in 11.1.
func (s *serverConfig) isolationVariable() string {
	if s.vars["transaction_isolation"] == "" {
		return "tx_isolation"
	}
	return "transaction_isolation"
}

func (s *serverConfig) isGroupMember() bool { return s.vars["group_replication_group_name"] != "" }

func (s *serverConfig) isMultiPrimary() bool {
	return s.number("wsrep_cluster_size") > 1 || s.isGroupMember() && !s.isOn("group_replication_single_primary_mode")
}

// check returns an error if the mode cannot work safely on the server.
func (s *serverConfig) check(mode string) error {
	var major, minor int
	_, _ = fmt.Sscanf(s.vars["version"], "%d.%d", &major, &minor)
	switch {
	case major < 8 || s.isMariaDB() && major == 10 && minor < 11:
		return fmt.Errorf("%w: server version %s is too old; upgrade to MySQL 8.0 or MariaDB 10.11",
			driver.ErrUnsupported, s.vars["version"])
	case !s.isOn("autocommit"):
		return fmt.Errorf("%w connection: autocommit is off; add autocommit=1 to the data source name", driver.ErrInvalid)
	case mode == modeLease && strings.Contains(s.vars["sql_mode"], "ORACLE"): // changes the syntax of procedures
		return fmt.Errorf("%w: sql_mode includes ORACLE; add sql_mode=TRADITIONAL to the URL", driver.ErrUnsupported)
	case mode == modeLease && s.vars[s.isolationVariable()] == "READ-UNCOMMITTED":
		return fmt.Errorf("%w: at READ UNCOMMITTED, a waiter could act on a release that is rolled back; "+
			"add %s=%%27READ-COMMITTED%%27 to the URL", driver.ErrUnsupported, s.isolationVariable())
	case mode != modeLease && s.isMultiPrimary():
		return fmt.Errorf("%w: with mode=%s, every primary of a Galera or multi-primary Group Replication cluster "+
			"would grant the same lock; use mode=lease", driver.ErrUnsupported, mode)
	case mode == modeRow && s.number("kill_idle_transaction") > 0:
		return fmt.Errorf("%w: kill_idle_transaction would disconnect healthy holders; use mode=lease or mode=session",
			driver.ErrUnsupported)
	}
	return nil
}

func (s *serverConfig) warnings(mode string) []string {
	var warnings []string
	warnIf := func(unsafe bool, message string) {
		if unsafe {
			warnings = append(warnings, message)
		}
	}
	warnIf(s.isReplica, "This server is a writable replica, so it and its source can grant the same lock. "+
		"Set read_only = ON on every server except the primary.")
	if mode != modeLease {
		warnIf(s.hasReplicas, "Locks in mode="+mode+" are not replicated, so a failover frees them before their holders "+
			"notice. Use mode=lease to keep locks through a failover.")
		warnIf(s.isGroupMember() && s.number("group_replication_unreachable_majority_timeout") == 0,
			"A primary that is cut off from its group keeps granting locks. "+
				"Set group_replication_unreachable_majority_timeout, or use mode=lease.")
		return warnings
	}
	warnIf(s.number("innodb_flush_log_at_trx_commit")%2 == 0, // 1 and MariaDB's 3 flush at commit
		"A crash can lose the locks granted in the last second. Set innodb_flush_log_at_trx_commit = 1.")
	warnIf(s.isOn("log_bin") && s.number("sync_binlog") != 1,
		"A crash of the server's host can lose recently granted locks. Set sync_binlog = 1.")
	warnIf(s.hasReplicas && !s.isOn("rpl_semi_sync_master_status") && !s.isOn("rpl_semi_sync_source_status"),
		"Replication is asynchronous, so a failover can lose recently granted locks. Enable semisynchronous replication.")
	warnIf(s.isOn("log_bin") && s.vars["binlog_format"] == "STATEMENT",
		"With binlog_format = STATEMENT, the server logs a warning for every lock operation. Use ROW or MIXED.")
	warnIf(s.isMultiPrimary(), "This cluster has several primaries, each of which expires locks by its own clock. "+
		"Route all clients to the same one.")
	return warnings
}
