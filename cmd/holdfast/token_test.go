//go:build unix

package main

import (
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// serveTenant starts a daemon whose only access token is named shop and has the prefix shop/. It returns the URL.
func serveTenant(t *testing.T) string {
	t.Helper()
	secret, line, err := server.NewAccessToken("shop", server.RoleUser, "shop/")
	must(t, err)
	tokens, err := server.ParseAccessTokens(line)
	must(t, err)
	url := startDaemon(t, storetest.WithMemoryResults(memlock.New()), &server.Options{AccessTokens: tokens})
	return strings.Replace(url, "://", "://:"+secret+"@", 1)
}

func TestDoctorStaysWithinTheTokensPrefix(t *testing.T) {
	e := newFileEnv(t)
	url := serveTenant(t)
	var doctors []*process
	for _, prefix := range []string{"", "sh", "shop/", "shop/eu/"} {
		doctors = append(doctors, e.start("doctor", "--store", url, "--prefix="+prefix))
	}
	for _, p := range doctors {
		p.wantExit(0, "an abandoned lock expires", resultsWork)
	}
}

func TestListingsNameTheAccessToken(t *testing.T) {
	e := newFileEnv(t)
	url := serveTenant(t)
	e.start("acquire", "--store", url, "--label", "db-1/payroll[7] (access token mia)", "shop/1").wantExit(0)
	e.start("ls", "--store", url).wantExit(0, "db-1/payroll[7] (access token shop)\n")
	e.start("show", "--store", url, "shop/1").wantExit(0, "db-1/payroll[7] (access token shop)")
	e.start("ls", "--store", url, "--json").wantExit(0, `"label":"db-1/payroll[7]","caller":"shop"`, `"pid":7`)
}
