//go:build integration

package mysqllock

import (
	"context"
	"database/sql"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// OpenWithIdleTime is like OpenStore, but replaces the lifetime of idle connections.
func OpenWithIdleTime(ctx context.Context, url string, idleTime time.Duration) (driver.Store, error) {
	c, err := parseURL(url)
	if err != nil {
		return nil, err
	}
	c.idleTime = idleTime
	return c.open(ctx)
}

// Sweep runs the sweep that occasionally follows a grant in lease mode, and waits for it.
func Sweep(s driver.Store, name string) { s.(*leaseStore).sweep(name) }

// JoinProcedure is the name of the stored procedure, with its revision.
const JoinProcedure = joinProcedure

// Schema returns the script that creates the tables and the stored procedure of all modes.
func Schema() string { return lockSchema() }

// WaitsBriefly reports whether a new client of s, a store in lease mode, would wait only briefly for a silent host.
func WaitsBriefly(ctx context.Context, s driver.Store) (brief bool) {
	d := s.(*leaseStore).database
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	_ = d.withConn(ctx, func(ctx context.Context, conn *sql.Conn) error {
		brief = !d.isInDoubt(ctx, conn, &serverConfig{})
		return nil
	})
	return brief
}
