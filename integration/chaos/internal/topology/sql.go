//go:build linux

package topology

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
)

// sqlTopology describes a primary with an asynchronous replica. MySQL's session and row locks are neither replicated
// nor durable, so their holders lose them in every promotion.
func sqlTopology(server, mode string, newCluster func(c Config, mode string) (Cluster, error)) Topology {
	excused := unavoidable{}
	capacity := 0
	faults := slices.Concat(leaderFaults, workerFaults, loadFaults, failoverFaults,
		[]Fault{killFollower, switchover, restartAll, slowCommit, failoverMixedTTLs, failoverUnwitnessed, restartLate})
	if server != "postgres" { // whose clients remember nothing, so a former primary must come back as a standby
		faults = append(faults, flapLeader)
	}
	if mode != "lease" {
		capacity = 90 // each holder and waiter needs one of the server's 400 connections
		faults = append(faults, restartUnwitnessed)
		lost := []history.Kind{history.LostLock}
		excused.add(lost, leaderFaults...).add(lost, switchover, lagThenKillLeader)
	}
	return Topology{
		Name: server + "-" + mode, Burst: 4, Fresh: 1, Capacity: capacity,
		Faults:      faults,
		Unavoidable: excused,
		New:         func(c Config) (Cluster, error) { return newCluster(c, mode) },
	}
}

// sqlPair is a primary and a replica for which the harness acts as the failover manager.
type sqlPair struct {
	servers

	primary, replica *sandbox.Host
	config           Config
	mode             string
	driver           string // the database/sql driver
	adminDSN         string // the superuser's data source name, with %s for the address
}

// url adds the parameters to a store URL. The grace period is shortened with the TTL, so that runs stay short.
func (p *sqlPair) url(base string) string {
	grace := p.config.grace()
	if p.config.TTL == history.DefaultTTL {
		grace = "" // tests the default
	}
	return withParams(withParams(base, "mode="+p.mode), p.config.params(grace))
}

func (p *sqlPair) addHosts(network *sandbox.Network, prefix string) error {
	hosts, err := network.AddHosts(prefix, 2)
	if err == nil {
		p.servers, p.primary, p.replica = hosts, hosts[0], hosts[1]
	}
	return err
}

func (p *sqlPair) Roles() (leader, follower *sandbox.Host, err error) {
	return p.primary, p.replica, nil
}

func (p *sqlPair) fence(failed *sandbox.Host) { failed.Kill() }

func (p *sqlPair) swapRoles() { p.primary, p.replica = p.replica, p.primary }

func (p *sqlPair) ping(h *sandbox.Host) error { return p.exec(h, "SELECT 1") }

func (p *sqlPair) exec(h *sandbox.Host, statement string, args ...any) error {
	_, err := p.query(h, statement, args...)
	return err
}

// query runs a statement as the superuser on a new connection and returns its rows.
func (p *sqlPair) query(h *sandbox.Host, statement string, args ...any) ([][]any, error) {
	db, err := sql.Open(p.driver, fmt.Sprintf(p.adminDSN, h.IP))
	if err != nil {
		return nil, err
	}
	defer db.Close() //nolint:errcheck // the statement has completed
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	rows, err := db.QueryContext(ctx, statement, args...)
	if err != nil {
		return nil, fmt.Errorf("%.100s: %w", statement, err)
	}
	columns, err := rows.Columns()
	var result [][]any
	for err == nil && rows.Next() {
		row, pointers := make([]any, len(columns)), make([]any, len(columns))
		for i := range row {
			pointers[i] = &row[i]
		}
		err = rows.Scan(pointers...)
		result = append(result, row)
	}
	return result, errors.Join(err, rows.Err(), rows.Close())
}

// expectRow returns an error unless the query returns a row.
func (p *sqlPair) expectRow(h *sandbox.Host, query string, args ...any) error {
	rows, err := p.query(h, query, args...)
	if err == nil && len(rows) == 0 {
		return fmt.Errorf("%s: %w", query, sql.ErrNoRows)
	}
	return err
}
