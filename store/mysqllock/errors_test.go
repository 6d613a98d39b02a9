//go:build integration

package mysqllock_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/sqldialect"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

// A server that turns one user away may be granting locks to others, so only a reply that rules that out is an outage.
func TestOnlyKnownRepliesAreOutages(t *testing.T) {
	forEachFlavor(t, func(t *testing.T, f flavor) {
		s := f.start(t)
		s.exec(t, "CREATE USER locker", "GRANT ALL ON test.* TO locker")
		relay := storetest.NewRelay(t, s.Addr())
		url := func(mode string) string { return "mysql://locker@" + relay.Addr() + "/test?mode=" + mode }
		running := map[string]driver.Store{}
		for _, mode := range modes {
			running[mode] = open(t, url(mode))
		}
		results, err := once.ResultsOf(t.Context(), running["lease"])
		must(t, err)

		// want checks the error of new and running clients, once those have noticed that their connections are closed.
		want := func(text string, outage bool) {
			t.Helper()
			relay.Disconnect()
			check := func(op string, call func() error) {
				t.Helper()
				var err error
				_ = testserver.WaitFor(text, func() bool {
					err = call()
					return strings.Contains(fmt.Sprint(err), text)
				})
				if !strings.Contains(fmt.Sprint(err), text) || driver.IsOutage(err) != outage {
					t.Errorf("%s = %v, want %q; outage: %t", op, err, text, outage)
				}
			}
			for _, mode := range modes {
				check("OpenStore in mode "+mode, func() error {
					store, err := mysqllock.OpenStore(t.Context(), url(mode))
					if err == nil {
						return store.Close()
					}
					return err
				})
				check("Acquire in mode "+mode, func() error {
					_, err := running[mode].Acquire(t.Context(), request("job"))
					if !errors.Is(err, driver.ErrUnavailable) {
						t.Fatalf("Acquire in mode %s = %v, want a temporary error", mode, err)
					}
					return err
				})
			}
			if !outage {
				for _, store := range running {
					wantRefusedCrowdIfLong(t, store, driver.ErrUnavailable)
				}
			}
			check("Load", func() error {
				_, err := results.Load(t.Context(), "key")
				return err
			})
		}

		s.exec(t, "SET GLOBAL init_connect = 'no statement'") // an administrator is exempt
		want("Error 1184", false)
		s.exec(t, "SET GLOBAL init_connect = ''")

		if !s.MariaDB {
			s.exec(t, "SET GLOBAL offline_mode = ON")
			want("Error 3032", true)
			s.exec(t, "SET GLOBAL offline_mode = OFF")
		}

		resume := relay.Refuse()
		want("store unavailable", true)
		resume()

		if s.MariaDB {
			s.exec(t, "SET GLOBAL max_password_errors = 1", "ALTER USER locker IDENTIFIED BY 'new'")
			_, err := mysqllock.OpenStore(t.Context(), strings.Replace(url("lease"), "locker", "locker:wrong", 1))
			storetest.WantError(t, "OpenStore", err, driver.ErrDenied)
			want("Error 4150", false)
		} else {
			s.exec(t, "UPDATE mysql.user SET plugin = 'absent' WHERE user = 'locker'", "FLUSH PRIVILEGES")
			want("Error 1524", false)
		}
	})
}

func TestRejectionsAreNoOutage(t *testing.T) {
	forEachFlavor(t, func(t *testing.T, f flavor) {
		s := f.start(t)
		for i, tt := range []struct {
			change string
			want   error
		}{
			{"ALTER USER NAME IDENTIFIED BY 'new'", driver.ErrDenied},
			{"ALTER USER NAME ACCOUNT LOCK", driver.ErrDenied},
			{"REVOKE ALL ON test.* FROM NAME", driver.ErrDenied},
			{"ALTER USER NAME WITH MAX_USER_CONNECTIONS 1", driver.ErrRefused},
			{"SET GLOBAL init_connect = 'SET SESSION TRANSACTION READ ONLY'", sqldialect.ErrReadOnlySession},
		} {
			t.Run(tt.change, func(t *testing.T) {
				user := fmt.Sprint("user", i)
				// The server counts only the connections that were opened under a limit.
				s.exec(t, "CREATE USER "+user+" WITH MAX_USER_CONNECTIONS 100", "GRANT ALL ON test.* TO "+user)
				var survivor int
				row := connect(t, user+"@tcp("+s.Addr()+")/test").QueryRowContext(t.Context(), "SELECT CONNECTION_ID()")
				must(t, row.Scan(&survivor))
				stores := map[string]driver.Store{}
				for _, mode := range modes {
					stores[mode] = open(t, "mysql://"+user+"@"+s.Addr()+"/test?mode="+mode)
				}
				s.exec(t, strings.ReplaceAll(tt.change, "NAME", user))
				s.disconnect(t, fmt.Sprintf("user = '%s' AND id <> %d", user, survivor))
				for mode, store := range stores {
					if mode == "session" && errors.Is(tt.want, sqldialect.ErrReadOnlySession) {
						continue // its locks write nothing
					}
					// An earlier error may be that of a closed connection.
					waitFor(t, fmt.Sprintf("%q in mode %s", tt.want, mode), func() bool {
						h, err := store.Acquire(t.Context(), request(driver.NewOwner()))
						if err == nil {
							t.Cleanup(func() { _ = store.Release(t.Context(), h, 0) })
						}
						return errors.Is(err, tt.want)
					})
					wantRefusedCrowdIfLong(t, store, tt.want)
				}
			})
		}
	})
}

// disconnect ends the connections that meet a condition.
func (s *server) disconnect(t *testing.T, condition string) {
	t.Helper()
	query := "SELECT COALESCE(MIN(id), 0) FROM information_schema.processlist WHERE " + condition
	waitFor(t, "the connections to end", func() bool {
		var id int
		must(t, s.admin.QueryRowContext(t.Context(), query).Scan(&id))
		_, _ = s.admin.ExecContext(t.Context(), fmt.Sprint("KILL ", id)) // it may have ended meanwhile
		return id == 0
	})
}
