//go:build integration

package mysqllock_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

// wantOneWinner lets the stores race for a free lock, each after a random delay of up to spread.
func wantOneWinner(t *testing.T, stores []driver.Store, name string, spread time.Duration) {
	t.Helper()
	var holders atomic.Int64
	var wg sync.WaitGroup
	for _, store := range stores {
		wg.Go(func() {
			retry.Sleep(t.Context(), rand.N(spread))
			r := request(name)
			_, err := store.Acquire(t.Context(), r)
			for errors.Is(err, driver.ErrUnavailable) { // the server is shared with other tests
				_, err = store.Acquire(t.Context(), r)
			}
			if err == nil {
				holders.Add(1)
			} else if !errors.Is(err, driver.ErrHeld) {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if n := holders.Load(); n != 1 {
		t.Errorf("%q has %d holders, want 1", name, n)
	}
}

// testStaleSnapshot makes the race of TestRaceForNewNames common, by taking the snapshot before the row is locked.
func testStaleSnapshot(t *testing.T, s *server) {
	before, after, found := strings.Cut(mysqllock.Schema(), "START TRANSACTION;")
	if !found {
		t.Fatal("holdfast_join starts no transaction")
	}
	s.applyScript(t, before+"START TRANSACTION WITH CONSISTENT SNAPSHOT; DO SLEEP(0.05);"+after)
	stores := []driver.Store{open(t, s.url("lease")), open(t, s.url("lease"))}
	must(t, stores[0].Release(t.Context(), acquire(t, stores[0], request("used")), 0))
	for _, name := range []string{"new", "used"} {
		wantOneWinner(t, stores, name, time.Millisecond)
	}
}

// On a busy MariaDB, about one in 10,000 of these races gives the loser a snapshot without the winner's entry.
func TestRaceForNewNames(t *testing.T) {
	tier.Long(t)
	forEachFlavor(t, func(t *testing.T, f flavor) {
		s := f.start(t, "--log-bin=binlog", "--server-id=1", "--binlog-format=ROW")
		stores := []driver.Store{open(t, s.url("lease")), open(t, s.url("lease")), open(t, s.url("lease"))}
		var wg sync.WaitGroup
		for group := range 6 {
			wg.Go(func() {
				for i := range 10_000 {
					wantOneWinner(t, stores, fmt.Sprint(group, "/", i), 3*time.Millisecond)
				}
			})
		}
		wg.Wait()
	})
}
