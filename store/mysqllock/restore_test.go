//go:build integration

package mysqllock_test

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

func wantMissing(t *testing.T, store driver.Store) {
	t.Helper()
	_, err := store.Acquire(t.Context(), request(t.Name()))
	storetest.WantErrorText(t, err, driver.ErrRefused, "holdfast schema")
	wantRefusedCrowdIfLong(t, store, driver.ErrRefused)
}

// Only a client that opens the store creates a table.
func testDroppedTable(t *testing.T, s *server) {
	for mode, tables := range map[string][]string{
		"lease": {"locks", "queue", "epoch"}, "row": {"rows", "epoch"}, "session": {"epoch"},
	} {
		store := open(t, s.url(mode))
		previous := acquire(t, store, request(s.database))
		for _, table := range tables {
			must(t, store.Release(t.Context(), previous, 0))
			s.exec(t, "DROP TABLE holdfast_"+table)
			wantMissing(t, store)
			open(t, s.url(mode))
			next := acquire(t, store, request(s.database))
			if next.Token <= previous.Token {
				t.Errorf("got token %d after %d", next.Token, previous.Token)
			}
			previous = next
		}
	}
}

func testDroppedDatabase(t *testing.T, s *server) {
	dead := testserver.Addr(testserver.FreePort())
	stores := []driver.Store{open(t, strings.Replace(s.url("row"), "@", "@"+dead+",", 1))}
	for _, mode := range modes {
		stores = append(stores, open(t, s.url(mode)))
	}
	s.exec(t, "DROP DATABASE "+s.database)
	for _, store := range stores {
		wantMissing(t, store)
		wantMissing(t, store) // on a new connection, if the failure has closed the first
	}
	if _, err := mysqllock.OpenStore(t.Context(), s.url("lease")); err == nil || driver.IsTemporary(err) {
		t.Errorf("OpenStore = %v, want a permanent error, as for a mistyped name", err)
	}
}

// A default dump omits the procedure. Its grants go with it, and a user without them is not told that it is missing.
func testDroppedProcedure(t *testing.T, s *server) {
	s.exec(t, "CREATE USER restorer, bystander",
		"GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, CREATE ROUTINE ON * TO restorer",
		"GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON * TO bystander")
	url := func(user string) string { return strings.Replace(s.url("lease"), "root", user, 1) }
	for _, user := range []string{"restorer", "root"} {
		store := open(t, url(user))
		bystander := open(t, url("bystander"))
		held := acquire(t, store, request(user))
		s.exec(t, "DROP PROCEDURE "+mysqllock.JoinProcedure, "RENAME TABLE holdfast_queue TO saved")
		wantMissing(t, store)
		storetest.WantErrorText(t, storetest.Renew(t, store, held), driver.ErrRefused, "holdfast schema")

		s.exec(t, "RENAME TABLE saved TO holdfast_queue")
		must(t, storetest.Renew(t, store, held))
		wantMissing(t, bystander)
		storetest.Acquire(t, store, request(user+"/after"))
		storetest.Acquire(t, bystander, request(user+"/bystander"))
	}
}

// A restore needs a moment to lock a table that it has created, or to create a procedure that it has dropped. A client
// that wrote in between would abort it. The test checks only a lower bound, which a slow machine cannot violate.
func testNoWritesDuringRestore(t *testing.T, s *server) {
	wantLateGrant := func(store driver.Store, object string, missedAt time.Time) {
		acquire(t, store, request(s.database+object))
		if elapsed := time.Since(missedAt); elapsed < 400*time.Millisecond {
			t.Errorf("the client wrote %v after it had missed %s", elapsed, object)
		}
	}
	for mode, table := range map[string]string{"lease": "locks", "row": "rows", "session": "epoch"} {
		store := open(t, s.url(mode))
		s.exec(t, "RENAME TABLE holdfast_"+table+" TO saved")
		missedAt := time.Now()
		wantMissing(t, store)
		s.exec(t, "RENAME TABLE saved TO holdfast_"+table)
		wantLateGrant(store, table, missedAt)
	}
	store := open(t, s.url("lease"))
	s.exec(t, "DROP PROCEDURE "+mysqllock.JoinProcedure)
	wantLateGrant(store, "the procedure", time.Now())
}
