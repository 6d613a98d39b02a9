package mysqllock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// open gives the store, if the server can keep locks.
func (d *database) open(ctx context.Context) (driver.Store, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	d.info = driver.Info{Name: "mysql", Class: driver.ClassB, MaxRenewBatch: 1, ConnectionBound: true, MinTTL: time.Second, Fencing: true}
	d.schema = rowSchema
	var s driver.Store = &sessions{d}
	if d.mode == byLease {
		d.info = driver.Info{
			Name: "mysql", Class: driver.ClassC, MaxRenewBatch: 500, MinTTL: time.Second,
			Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
		}
		d.schema = lockSchema
	}
	err := d.check(ctx)
	if err == nil && d.mode == byLease {
		s, err = newLeases(ctx, d)
	}
	if err == nil { // a missing table or right shows now
		var h *driver.Hold
		h, err = s.Acquire(ctx, &driver.Request{Name: "check/holdfast", Owner: rand.Text(), TTL: patience})
		if err == nil {
			err = errors.Join(s.Renew(ctx, []*driver.Hold{h})[0], s.Release(ctx, h, 0))
		} else if errors.Is(err, driver.ErrHeld) { // by another who opens a store
			err = nil
		}
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// check looks whether the server can keep locks, and what is unsafe about it.
func (d *database) check(ctx context.Context) error {
	var version string
	var readOnly, commits, runs, forgets bool
	err := d.QueryRowContext(ctx, "SELECT VERSION(), @@read_only, @@autocommit, SLEEP(0.001) + (SYSDATE(6) > NOW(6)), "+
		"@@innodb_flush_log_at_trx_commit <> 1").Scan(&version, &readOnly, &commits, &runs, &forgets)
	if err != nil {
		return d.failure(err)
	}
	var major, minor int
	_, _ = fmt.Sscanf(strings.TrimPrefix(version, "5.5.5-"), "%d.%d", &major, &minor)
	switch {
	case major < 8 || strings.Contains(version, "MariaDB") && major == 10 && minor < 11:
		return fmt.Errorf("%w: version %s is too old: MySQL 8 or MariaDB 10.11 is needed", driver.ErrUnsupported, version)
	case readOnly:
		return errors.New("this server is read-only, as replicas are: use the one that it follows")
	case d.mode == byLease && !commits:
		return fmt.Errorf("%w: the connections need autocommit=1", driver.ErrInvalid)
	case d.mode != byLease && !runs:
		return fmt.Errorf("%w: the server runs with sysdate-is-now: use mode=lease", driver.ErrUnsupported)
	case d.mode != byLease && d.finds(ctx, "SHOW STATUS WHERE variable_name = 'wsrep_cluster_size' AND value > 1"):
		return fmt.Errorf("%w: each server of a Galera cluster has such locks of its own: use mode=lease",
			driver.ErrUnsupported)
	}
	if d.mode == byLease && forgets {
		d.warn("A crash of the server may forget the locks of the last second: set innodb_flush_log_at_trx_commit = 1.")
	}
	if d.finds(ctx, "SHOW REPLICA STATUS") {
		d.warn("This server follows another one: all clients must use the same of them.")
	}
	return nil
}

func (d *database) warn(text string) { d.info.Warnings = append(d.info.Warnings, text) }

// finds tells whether a statement gives a row.
func (d *database) finds(ctx context.Context, statement string) bool {
	rows, err := d.QueryContext(ctx, statement)
	if err != nil {
		return false // the user may not know
	}
	defer rows.Close() //nolint:errcheck // nothing is lost
	return rows.Next()
}
