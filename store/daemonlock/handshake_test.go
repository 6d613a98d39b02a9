package daemonlock

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// floodHungDaemon starts 1,000 acquires on a TLS address that completes no connection. It returns the store and the
// number of dials so far.
func floodHungDaemon(t *testing.T) (*Store, *atomic.Int32) {
	t.Helper()
	c, err := newClient("holdfasts://a")
	storetest.Must(t, err)
	var dials atomic.Int32
	c.dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
		dials.Add(1)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	s := &Store{client: c, info: driver.Info{Fair: true}}
	t.Cleanup(func() {
		sleep(context.Background(), time.Minute) // the dials outlive their requests
		s.Close()
	})
	for range 1000 {
		go s.Acquire(t.Context(), newRequest("a", true))
	}
	return s, &dials
}

func TestHandshakesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, dials := floodHungDaemon(t)
		for _, want := range []int32{4, 8} {
			synctest.Wait()
			if dials.Load() != want {
				t.Fatalf("%d dials, want %d", dials.Load(), want)
			}
			sleep(t.Context(), time.Second) // a hung handshake loses its permit
		}
	})
}

func TestRenewalDoesNotWaitForHandshakePermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dials := floodHungDaemon(t)
		synctest.Wait()
		before := dials.Load()
		go s.Renew(t.Context(), []*driver.Hold{newHold()})
		synctest.Wait()
		if dials.Load() != before+1 {
			t.Errorf("the renewal made %d dials at once, want 1", dials.Load()-before)
		}
	})
}
