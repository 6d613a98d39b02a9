//go:build integration

// Package helper_test runs every operation of the helper process on every store. Its rules are tested beside its code,
// on a store in memory.
package helper_test

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/integration/internal/stores"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// These are the paths of the programs.
var cli, holdfastd string

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	_ = flag.Set("test.parallel", "3") // the tests mostly wait for servers and for locks to expire
	dir, err := os.MkdirTemp("", "helper")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	holdfastd = filepath.Join(dir, "holdfastd")
	if err := testserver.BuildDaemon(holdfastd); err != nil {
		log.Panic(err)
	}
	cli = filepath.Join(dir, "holdfast")
	if err := testserver.BuildCLI(cli); err != nil {
		log.Panic(err)
	}
	m.Run()
}

// variants gives the row in the table of features for each store that has none of its own. Only long runs test them.
var variants = map[string]string{"RedisCluster": "Redis", "MariaDB": "MySQL"}

func TestStores(t *testing.T) {
	for _, store := range stores.All {
		t.Run(store.Name, func(t *testing.T) {
			row, isVariant := variants[store.Name]
			if isVariant {
				tier.Long(t)
			} else {
				row = store.Name
			}
			t.Parallel()
			if store.ConnectionBound {
				tier.Long(t)
				startApp(t, fields{"url": store.Start(t)}).fail("invalid", "lock", "a")
				return
			}
			testOperations(t, store.Start(t), row)
		})
	}
}

// A daemon with access tokens adds the token's name to each label. Its embedded store is etcd.
func TestDaemonWithAccessTokens(t *testing.T) {
	t.Parallel()
	const secret = "a-secret-for-the-helper-tests"
	tokens := filepath.Join(t.TempDir(), "tokens")
	must(t, os.WriteFile(tokens, fmt.Appendf(nil, "shop admin * %x\n", sha256.Sum256([]byte(secret))), 0o600))

	daemon, err := testserver.NewServer("holdfastd")
	must(t, err)
	t.Cleanup(daemon.Close)
	daemon.Command = func() *exec.Cmd {
		return exec.Command(holdfastd, "--listen", daemon.Addr(), "--tokens", tokens, "--data", daemon.Dir+"/data")
	}
	daemon.Ready = func() bool {
		response, err := http.Get("http://" + daemon.Addr() + "/healthz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	}
	must(t, daemon.Start())
	testOperations(t, "holdfast://:"+secret+"@"+daemon.Addr(), "etcd")
}

// features has the cells of one row in the documented table of features, by the titles of their columns.
type features map[string]string

// has reports whether the store has any of the named features.
func (f features) has(titles ...string) bool {
	return slices.ContainsFunc(titles, func(title string) bool {
		cell, known := f[title]
		if !known {
			panic("the table of features has no column " + title)
		}
		return cell != "no"
	})
}

func documentedFeatures(t *testing.T, store string) features {
	t.Helper()
	page, err := os.ReadFile("../../docs/stores/README.md")
	must(t, err)
	_, table, _ := strings.Cut(string(page), "\n## Features\n")
	cellsOf := func(pattern string) []string {
		row := regexp.MustCompile(`(?m)^\| (` + pattern + `.*) \|$`).FindStringSubmatch(table)
		if row == nil {
			t.Fatalf("the table of features has no row for %s", pattern)
		}
		return strings.Split(row[1], " | ")
	}
	f := features{}
	cells := cellsOf(`\[` + store)
	for i, title := range cellsOf("Store") {
		f[title] = cells[i]
	}
	return f
}
