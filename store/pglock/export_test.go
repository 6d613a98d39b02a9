//go:build integration

package pglock

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/gate"
)

// Enqueue sends the first request of Acquire, and reports whether it was granted. Unlike a call of Acquire that is cut
// short, it leaves no request in flight.
func Enqueue(ctx context.Context, s driver.Store, r *driver.Request) (granted bool, _ error) {
	e, err := s.(*store).enqueue(ctx, r)
	return err == nil && e.granted, err
}

// Listen makes s listen for notifications as after a wait, and reports whether it has begun to or never will.
func Listen(s driver.Store) bool {
	l := s.(*store).listener
	w := l.subscribe(driver.NewOwner())
	defer l.unsubscribe(w)
	polling := l.mustPoll(w, &driver.Hold{Name: "listen", Token: 1})
	return !polling || l.store.behindPooler
}

// OpenWithInterval is like OpenStore, but replaces both the time between sweeps and the lifetime of idle connections.
func OpenWithInterval(ctx context.Context, connString string, interval time.Duration) (driver.Store, error) {
	cfg, err := parseConnString(connString)
	if err != nil {
		return nil, err
	}
	cfg.idleTime = interval
	cfg.sweepInterval = interval
	return open(ctx, cfg)
}

// PrepareTwice runs a prepared statement twice in one session, each time as if on a new connection.
func PrepareTwice(ctx context.Context, opened driver.Store) error {
	s := opened.(*store)
	st := newStatement(into(new(int)), "SELECT 1")
	st.name = "test"
	return s.pool.request(ctx, s.otherShare, driver.RequestTimeout, func(ctx context.Context, conn *pgx.Conn) error {
		if err := s.send(ctx, conn, st); err != nil {
			return err
		}
		clear(stateOf(conn.PgConn()).prepared)
		return s.send(ctx, conn, st)
	})
}

// LossSQL is the query by which every listing looks for a pause.
const LossSQL = lossSQL

// Schema returns the script that opening a store runs.
func Schema() string { return lockSchema() }

// ForceBatches makes s try the short statements for every lock, and send even a lone call through a batch.
func ForceBatches(opened driver.Store) {
	s := opened.(*store)
	s.contention.Forced, s.acquireBatcher.Forced, s.releaseBatcher.Forced = true, true, true
}

// AcquireTogether sends the requests in one batch, and returns the error that each of its calls would get.
func AcquireTogether(ctx context.Context, opened driver.Store, a, b *driver.Request) error {
	s := opened.(*store)
	batcher := gate.NewBatcher(s.gate, func(ctx context.Context, batches [][]*driver.Hold) error {
		return s.sendAcquires(ctx, batches[0])
	})
	batcher.Forced = true
	return batcher.Do(ctx, []*driver.Hold{{Request: *a}, {Request: *b}})
}
