//go:build integration

package server

import (
	"crypto/rand"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
)

func init() {
	addNetworkCases = func(t *testing.T, s *drivertest.Server, store driver.Store) {
		u, err := url.Parse(s.URL)
		must(t, err)
		s.Reroute = drivertest.ReplaceAddrs(s.URL, u.Host)
		s.NewLogin = func() drivertest.Login { return newLogin(t, store) }
		s.Crowds = true
	}
}

// newLogin starts a daemon that requires an access token.
func newLogin(t *testing.T, store driver.Store) drivertest.Login {
	secret := rand.Text()
	tokens := func() []AccessToken {
		return []AccessToken{{Name: "app", Role: RoleUser, Hash: sha256Hex(secret)}}
	}
	d := newDaemon(t, store, &Options{AccessTokens: tokens()})
	file := filepath.Join(t.TempDir(), "token")
	update := func() { must(t, os.WriteFile(file, []byte(secret), 0o600)) }
	update()
	return drivertest.Login{
		URL: "holdfast://" + listen(t, d.Handler()) + "?password_file=" + url.QueryEscape(file),
		Rotate: func() {
			secret = rand.Text()
			must(t, d.SetAccessTokens(tokens()))
		},
		Update: update,
	}
}
