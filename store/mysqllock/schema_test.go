//go:build integration

package mysqllock_test

import (
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

const version1Schema = `CREATE TABLE IF NOT EXISTS holdfast_locks (
  name      VARBINARY(1024) NOT NULL PRIMARY KEY,
  token     BIGINT          NOT NULL COMMENT 'the latest fencing token',
  last_used INT             NOT NULL COMMENT 'Unix time in minutes',
  queue     LONGBLOB        NOT NULL COMMENT 'holders and waiters in arrival order, one per line',
  INDEX holdfast_locks_last_used (last_used)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC`

// joinVersion1 appends an entry for r as a client of schema version 1 does. Its token is an hour ahead of the clock.
func (s *server) joinVersion1(r *driver.Request) (*driver.Hold, error) {
	token := time.Now().Add(time.Hour).UnixMicro()
	expiry := time.Now().Add(r.TTL).UnixMicro()
	line := fmt.Sprintf("\n%s %d %d %d\t%d %s", r.Owner, token, expiry, r.TTL.Microseconds(), r.Limit, r.Label)
	_, err := s.admin.Exec(fmt.Sprintf("INSERT INTO holdfast_locks (name, token, last_used, queue) "+
		"VALUES (x'%x', %d, %[2]d DIV 60000000, x'%x') "+
		"ON DUPLICATE KEY UPDATE token = %[2]d, queue = CONCAT(queue, x'%[3]x')", r.Name, token, line))
	return &driver.Hold{Request: *r, Token: uint64(token)}, err
}

// holdVersion1 creates a database of schema version 1 in which the lock "job" is held.
func (s *server) holdVersion1(t *testing.T) *driver.Hold {
	t.Helper()
	s.exec(t, version1Schema)
	h, err := s.joinVersion1(request("job"))
	check(t, err)
	return h
}

// applySchema pipes the schema into the command-line client.
func (s *server) applySchema(t *testing.T) {
	t.Helper()
	s.runScript(t, mysqllock.Schema)
}

func (s *server) runScript(t *testing.T, script string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "mariadb", "--no-defaults", "--protocol=tcp", "--host=127.0.0.1",
		"--port="+strconv.Itoa(s.Port), "--user=root", s.database)
	cmd.Stdin = strings.NewReader(script)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
}

// wantHeld checks that h holds its lock, and that the next grant has a larger token.
func wantHeld(t *testing.T, store driver.Store, h *driver.Hold) {
	t.Helper()
	_, err := store.Acquire(t.Context(), request(h.Name))
	wantError(t, err, driver.ErrHeld, "")
	check(t, renew(t, store, h))
	check(t, store.Release(t.Context(), h, 0))
	if next := acquire(t, store, request(h.Name)); next.Token <= h.Token {
		t.Errorf("got token %d after %d", next.Token, h.Token)
	}
}

func testUpgradeKeepsLocks(t *testing.T, s *server) {
	held := s.holdVersion1(t)
	var want []string
	for i, label := range []string{"", ` it's 1 2 "ü" \ `, strings.Repeat("x", driver.MaxLabelLen)} {
		r := request("mixed")
		r.Limit = []int{driver.SharedLimit, 2, driver.ExclusiveLimit}[i]
		r.Label = label
		_, err := s.joinVersion1(r)
		check(t, err)
		want = append(want, fmt.Sprint(i < 2, r.Owner, r.Limit, r.TTL, r.Label))
	}

	store := open(t, s.url("lease"))
	wantHeld(t, store, held)
	var got []string
	for info, err := range store.List(t.Context(), "mixed", true) {
		check(t, err)
		for i, c := range append(info.Holders, info.Waiters...) {
			got = append(got, fmt.Sprint(i < len(info.Holders), c.Owner, c.Limit, c.TTL, c.Label))
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("the queue is %q after the upgrade, want %q", got, want)
	}

	s.exec(t, version1Schema) // as an old client would if its table were missing
	_, err := s.joinVersion1(request("free"))
	wantError(t, err, nil, "Unknown column 'queue'")
}

// Several clients start at once while an old one keeps taking locks. Every lock that it was granted stays held.
func testUpgradeUnderLoad(t *testing.T, s *server) {
	holds := []*driver.Hold{s.holdVersion1(t)}
	stores := make([]driver.Store, 8)
	var wg sync.WaitGroup
	wg.Go(func() {
		for driver.SleepJitter(t.Context(), 2*time.Millisecond) && len(holds) < 1000 {
			h, err := s.joinVersion1(request(fmt.Sprint("job", len(holds))))
			if err != nil {
				wantError(t, err, nil, "Unknown column 'queue'")
				return
			}
			holds = append(holds, h)
		}
	})
	errs := make([]error, len(stores))
	for i := range stores {
		wg.Go(func() { stores[i], errs[i] = mysqllock.OpenStore(t.Context(), s.url("lease")) })
	}
	wg.Wait()
	check(t, errors.Join(errs...))
	for _, store := range stores {
		defer store.Close()
	}
	for i, h := range holds {
		_, err := stores[i%len(stores)].Acquire(t.Context(), request(h.Name))
		wantError(t, err, driver.ErrHeld, "")
	}
}

// A user who may not upgrade gets the statements, and leaves the database usable for old clients.
func testUpgradeByAdministrator(t *testing.T, s *server) {
	held := s.holdVersion1(t)
	s.exec(t, "CREATE USER limited",
		"GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE, CREATE ON "+s.database+".* TO limited")
	url := strings.Replace(s.url("lease"), "root", "limited", 1)
	_, err := mysqllock.OpenStore(t.Context(), url)
	wantError(t, err, driver.ErrDenied, "to schema version 3")
	wantError(t, err, driver.ErrDenied, "CALL holdfast_upgrade_to_2();")
	if driver.IsTemporary(err) {
		t.Errorf("%v is reported as temporary", err)
	}
	_, statements, _ := strings.Cut(fmt.Sprint(err), "these statements:")
	_, err = s.joinVersion1(request("other"))
	check(t, err)

	s.runScript(t, statements)
	s.runScript(t, statements)
	wantHeld(t, open(t, url), held)
}

func testInterruptedUpgrade(t *testing.T, s *server) {
	held := s.holdVersion1(t)
	s.exec(t, "ALTER TABLE holdfast_locks RENAME COLUMN queue TO retired_queue")
	wantHeld(t, open(t, s.url("lease")), held)
}

func testNewerSchema(t *testing.T, s *server) {
	s.applySchema(t)
	s.exec(t, "ALTER TABLE holdfast_locks COMMENT 'holdfast schema version 99'",
		"ALTER TABLE holdfast_rows COMMENT 'holdfast schema version 99'")
	s.applySchema(t) // must not change the version
	for _, mode := range []string{"lease", "row"} {
		_, err := mysqllock.OpenStore(t.Context(), s.url(mode))
		wantError(t, err, driver.ErrUnsupported, "version 99")
	}
}
