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
