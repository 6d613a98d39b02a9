//go:build integration

package zklock

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/zktest"
)

// TestConformance uses an ensemble, where a client may read from a server that lags behind the leader.
func TestConformance(t *testing.T) {
	e, err := zktest.StartEnsemble()
	storetest.Must(t, err)
	t.Cleanup(e.Close)
	url := strings.Replace(e.URL(), "://", "://ann:secret@", 1)
	drivertest.Run(t, drivertest.Server{
		URL:      url,
		Reroute:  drivertest.ReplaceAddrs(url, e[0].Addr(), e[1].Addr(), e[2].Addr()),
		NewLogin: func() drivertest.Login { return newLogin(t, e[0]) },
		Crowds:   true,
		Pause: func() func() {
			resume := pause(e...)
			return func() {
				resume()
				if _, _, err := e.Leader(); err != nil {
					t.Error(err)
				}
			}
		},
		Restart: func() {
			kill(e...)
			if err := e.Start(); err != nil {
				t.Error(err)
			}
		},
	})
}

// newLogin simulates a rotation by putting a wrong password in the client's file. Replacing the root's ACL, which is
// where the servers keep the password, would affect the other cases.
func newLogin(t *testing.T, s *zktest.Server) drivertest.Login {
	relay := storetest.NewRelay(t, s.Addr())
	file := filepath.Join(t.TempDir(), "password")
	write := func(password string) {
		if err := os.WriteFile(file, []byte(password), 0o600); err != nil {
			t.Error(err)
		}
	}
	write("secret")
	return drivertest.Login{
		URL: "zookeeper://ann@" + relay.Addr() + "?password_file=" + file,
		Rotate: func() {
			write("outdated")
			relay.Disconnect()
		},
		Update: func() { write("secret") },
	}
}

func pause(servers ...*zktest.Server) (resume func()) {
	var resumes []func()
	for _, s := range servers {
		resumes = append(resumes, s.Pause())
	}
	return func() {
		for _, resume := range resumes {
			resume()
		}
	}
}

func kill(servers ...*zktest.Server) {
	for _, s := range servers {
		s.Kill()
	}
}
