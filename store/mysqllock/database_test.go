package mysqllock

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// A slowConnector opens connections that take a second to close, as anything can in a process that is short of CPU.
type slowConnector struct{ sqldriver.Connector }

func (slowConnector) Connect(context.Context) (sqldriver.Conn, error) { return slowConn{}, nil }

type slowConn struct{ sqldriver.Conn }

func (slowConn) Close() error {
	<-time.After(time.Second)
	return nil
}

func TestSlowProcessDiscardsEverySuspectConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 8
		db := sql.OpenDB(slowConnector{})
		defer db.Close()
		db.SetMaxIdleConns(size)
		var conns []*sql.Conn
		for range size {
			conn, err := db.Conn(t.Context())
			storetest.Must(t, err)
			conns = append(conns, conn)
		}
		for _, conn := range conns {
			storetest.Must(t, conn.Close())
		}

		d := &database{db: db}
		d.idleSuspect.Store(true)
		d.discardSuspectIdle()
		if idle := db.Stats().Idle; idle != 0 {
			t.Errorf("%d of %d suspect connections remain in the pool", idle, size)
		}
	})
}

// A distantConnector takes as long as a handshake with TLS over a round trip of 2 s.
type distantConnector struct{ sqldriver.Connector }

const distantHandshake = 12 * time.Second

func (distantConnector) Connect(context.Context) (sqldriver.Conn, error) {
	<-time.After(distantHandshake)
	return slowConn{}, nil
}

func TestRenewalTakesFirstFreeConnection(t *testing.T) {
	noWork := func(context.Context, *sql.Conn) error { return nil }
	for name, patience := range map[string]time.Duration{"finished": time.Minute, "abandoned": time.Second} {
		synctest.Test(t, func(t *testing.T) {
			d := newDatabase(sql.OpenDB(distantConnector{}), modeLease, nil, 1)
			d.surplus = make(chan struct{}, 1)
			d.ownsDB = true
			defer d.Close()
			start := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			go d.withConn(ctx, noWork)
			<-time.After(distantHandshake / 2)

			storetest.Must(t, d.withFirstConn(t.Context(), noWork))
			if at := time.Since(start); at != distantHandshake {
				t.Errorf("the renewal ran after %v, want it on the connection of the %s request", at, name)
			}
		})
	}
}

func TestTimeoutJustAfterRefusalIsNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for timeout, wantOutage := range map[time.Duration]bool{time.Millisecond: false, driver.RequestTimeout: true} {
			var d database
			d.lastRefusal.note(t.Context(), driver.ErrDenied)
			ctx, cancel := netcall.WithTimeout(t.Context(), timeout)
			defer cancel()
			err := d.withView(ctx, func(*epochView) error {
				<-ctx.Done()
				return classify(context.Cause(ctx))
			})
			if driver.IsOutage(err) != wantOutage {
				t.Errorf("got %v after %v; want an outage: %t", err, timeout, wantOutage)
			}
		}
	})
}
