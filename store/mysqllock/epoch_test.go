//go:build integration

package mysqllock_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
)

const defaultPause = driver.DefaultTTL + driver.GraceMargin

// A pair is a primary and an asynchronous replica behind an address that moves with a promotion.
type pair struct {
	primary, replica *server
	address          *testserver.Relay
	markers          int
}

func startPair(t *testing.T, f flavor, args ...string) *pair {
	t.Helper()
	args = append([]string{"--log-bin=binlog", "--sync-binlog=1", "--skip-slave-start"}, args...)
	p := &pair{primary: f.start(t, args...), replica: f.start(t, args...)}
	p.replica.follow(t, p.primary)
	p.address = p.primary.relay(t)
	p.primary.exec(t, "CREATE USER app")
	return p
}

// newDatabase creates a database, and returns its URL for a user who has no global privileges.
func (p *pair) newDatabase(t *testing.T, name string) string {
	t.Helper()
	p.primary.exec(t, "CREATE DATABASE "+name, "GRANT ALL ON "+name+".* TO app")
	return "mysql://app@" + p.address.Addr() + "/" + name
}

// cutReplication lets the replica catch up, and then keeps further writes from reaching it.
func (p *pair) cutReplication(t *testing.T) {
	t.Helper()
	p.markers++
	catchUp(t, p.primary, p.replica, fmt.Sprint("marker", p.markers))
	p.replica.exec(t, "STOP REPLICA")
}

// promote makes the servers change places. It leaves the former primary running, but without clients.
func (p *pair) promote(t *testing.T) {
	t.Helper()
	p.replica.exec(t, "SET GLOBAL read_only = OFF")
	p.address.SetTarget(p.replica.Addr())
	p.address.Disconnect()
	*p = pair{primary: p.replica, replica: p.primary, address: p.address, markers: p.markers}
}

// tryAcquire repeats an attempt until the store gives an answer, which takes a new connection after a fault.
func tryAcquire(t *testing.T, store driver.Store, r *driver.Request) (h *driver.Hold, err error) {
	t.Helper()
	waitFor(t, "the store to answer", func() bool {
		h, err = store.Acquire(t.Context(), r)
		return !driver.IsOutage(err)
	})
	if err == nil {
		t.Cleanup(func() { _ = store.Release(t.Context(), h, 0) })
	}
	return h, err
}

// wantPaused checks that the store refuses r because of the given cause, and returns the remaining time.
func wantPaused(t *testing.T, store driver.Store, r *driver.Request, cause string) time.Duration {
	t.Helper()
	_, err := tryAcquire(t, store, r)
	paused, ok := errors.AsType[*driver.PausedError](err)
	if !ok || !strings.Contains(paused.Reason, cause) || paused.Remaining <= 0 {
		t.Errorf("acquiring %s: got error %v, want a pause because the server was %s", r.Name, err, cause)
		return 0
	}
	return paused.Remaining
}

func TestPromotionPausesGrants(t *testing.T) {
	forEachFlavor(t, func(t *testing.T, f flavor) {
		p := startPair(t, f)
		url := p.newDatabase(t, "locks")
		stores := map[string]driver.Store{}
		for _, mode := range modes {
			stores[mode] = open(t, url+"?mode="+mode)
		}
		p.cutReplication(t)
		for _, store := range stores {
			acquire(t, store, request("job"))
		}
		p.primary.Kill()
		p.promote(t)

		for mode, store := range stores {
			wantPaused(t, store, request("job"), "promoted")
			wantPaused(t, open(t, url+"?mode="+mode), request("job"), "promoted")
		}
	})
}

func TestRestartPausesGrants(t *testing.T) {
	forEachFlavor(t, func(t *testing.T, f flavor) {
		s := f.start(t, "--innodb-flush-log-at-trx-commit=0", "--innodb-flush-log-at-timeout=2700")
		stores := map[string]driver.Store{}
		for _, mode := range modes {
			stores[mode] = open(t, s.url(mode)+"&grace=5m")
		}
		s.exec(t, "FLUSH ENGINE LOGS")
		for _, store := range stores {
			acquire(t, store, request("job"))
		}
		check(t, s.Restart())

		// The pause applies to any lock, whether or not the lease on "job" happened to reach the disk.
		for mode, store := range stores {
			wantPaused(t, store, request("free"), "restarted")
			wantPaused(t, open(t, s.url(mode)), request("free"), "restarted")
		}
	})
}
