//go:build integration

package clients_test

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// A renewalCase has each of its holders take locks over ten seconds, and keep them during a fault that lasts a minute.
// The holders use the default TTL and, outside Go, a private daemon.
type renewalCase struct {
	name    string
	stores  []string // "postgres" or "mysql", both with TLS, or "redis-cluster"
	holders []string // the name of a language, "go", or "go-daemon" for Go with a shared daemon
	locks   int      // for each holder

	roundTrip  time.Duration // to the server, or to one shard of a cluster
	lockRow    bool          // a transaction locks the row of each holder's first lock, which must be the only one lost
	goPoolSize int           // zero selects the default
}

var (
	sqlStores  = []string{"postgres", "mysql"}
	allHolders = []string{"go", "python", "node", "java"}
)

func TestManyLocksSurviveSlowStore(t *testing.T) {
	tier.Slow(t)
	// These faults concern only the drivers and the daemon, so the other languages are repeats.
	someHolders := []string{"go", "go-daemon", "node"}
	if tier.IsLong() {
		someHolders = append(someHolders, "python", "java")
	}
	runRenewalCases(t,
		renewalCase{
			name: "SmallPool", stores: sqlStores, holders: allHolders, locks: 100,
			roundTrip: 1500 * time.Millisecond, goPoolSize: 4,
		},
		renewalCase{name: "DefaultPool", stores: sqlStores, holders: []string{"go"}, locks: 100, roundTrip: 2 * time.Second},
		renewalCase{name: "LockedRow", stores: sqlStores, holders: someHolders, locks: 100, lockRow: true},
		renewalCase{
			name: "SlowShard", stores: []string{"redis-cluster"}, holders: someHolders, locks: 100,
			roundTrip: 3 * time.Second,
		},
	)
}

// To measure each client's limits, set HOLDFAST_TEST_RENEWALS to a store, a number of locks and a round trip.
func TestThousandsOfLocksSurviveDistantStore(t *testing.T) {
	tier.Long(t)
	c := renewalCase{name: "Distant", holders: allHolders}
	var store, roundTrip string
	_, err := fmt.Sscan(cmp.Or(os.Getenv("HOLDFAST_TEST_RENEWALS"), "postgres 2000 40ms"), &store, &c.locks, &roundTrip)
	must(t, err)
	c.stores = []string{store}
	c.roundTrip, err = time.ParseDuration(roundTrip)
	must(t, err)
	runRenewalCases(t, c)
}

// runRenewalCases runs the cases side by side. No fault begins before all holders have their locks, so that no renewal
// has to compete for CPU time with the start of a process.
func runRenewalCases(t *testing.T, cases ...renewalCase) {
	stores := map[string]*renewalStore{}
	var holders []*renewalHolder
	for _, c := range cases {
		for _, store := range c.stores {
			if stores[store] == nil {
				stores[store] = renewalStores[store](t)
			}
			for _, kind := range c.holders {
				h := &renewalHolder{renewalCase: c, id: c.name + "/" + store + "/" + kind, store: stores[store]}
				h.start(t, kind)
				holders = append(holders, h)
			}
		}
	}
	inParallel := func(step func(*renewalHolder, *testing.T)) {
		var wg sync.WaitGroup
		for _, h := range holders {
			wg.Go(func() { step(h, t) })
		}
		wg.Wait()
	}

	inParallel((*renewalHolder).acquireAll)
	if t.Failed() {
		return
	}
	for _, h := range holders {
		h.relay.SetLatency(h.roundTrip / 2)
		if h.lockRow {
			h.store.lockRow(h.lockName(0))
		}
	}
	testserver.Sleep(time.Minute)
	for _, h := range holders {
		h.relay.SetLatency(0)
	}
	inParallel((*renewalHolder).checkAll)
}

// A renewalHolder is one client in a renewalCase.
type renewalHolder struct {
	renewalCase
	id    string
	store *renewalStore
	relay *testserver.Relay

	acquire func(name string) error
	pop     func() error // releases the latest lease, and returns an error if that was no longer valid
}

func (h *renewalHolder) lockName(i int) string { return fmt.Sprint(h.id, "/", i) }

func (h *renewalHolder) start(t *testing.T, kind string) {
	var url string
	url, h.relay = h.store.newLink()
	switch kind {
	case "go":
		if h.goPoolSize > 0 {
			url += fmt.Sprint("&max_conns=", h.goPoolSize)
		}
		h.startInGo(t, url)
	case "go-daemon":
		h.startInGo(t, "holdfast://"+startDaemon(t, url).Addr())
	default:
		i := slices.IndexFunc(languages, func(l *language) bool { return l.name == kind })
		h.startInLanguage(t, languages[i], url)
	}
}

func (h *renewalHolder) startInGo(t *testing.T, url string) {
	client, err := anystore.Open(t.Context(), url, nil)
	must(t, err)
	t.Cleanup(func() { client.Close() })
	var leases []*holdfast.Lease
	h.acquire = func(name string) error {
		lease, err := client.Acquire(t.Context(), name)
		leases = append(leases, lease)
		return err
	}
	h.pop = func() error {
		lease := leases[len(leases)-1]
		leases = leases[:len(leases)-1]
		defer lease.Release()
		return context.Cause(lease.Context())
	}
}

func (h *renewalHolder) startInLanguage(t *testing.T, lang *language, url string) {
	d := startDriver(t, lang, fields{"urls": url}, pathWithDaemon())
	d.call(success, "inspect", named(h.id)) // starts the daemon
	caller := d.actors(t.Context(), "")[0]
	h.acquire = func(name string) error {
		_, err := caller.call("acquire", named(name))
		return err
	}
	h.pop = func() error {
		defer caller.call("release")
		_, err := caller.call("check")
		return err
	}
}

func (h *renewalHolder) acquireAll(t *testing.T) {
	pace := time.NewTicker(10 * time.Second / time.Duration(h.locks))
	defer pace.Stop()
	for i := range h.locks {
		if err := h.acquire(h.lockName(i)); err != nil {
			t.Errorf("%s: %v", h.id, err)
			return
		}
		<-pace.C
	}
}

func (h *renewalHolder) checkAll(t *testing.T) {
	var losses []error
	for i := h.locks - 1; i >= 0; i-- {
		err := h.pop()
		mustBeLost := h.lockRow && i == 0
		switch {
		case mustBeLost && err == nil:
			t.Errorf("%s: the lock whose row is locked was not lost", h.id)
		case !mustBeLost && err != nil:
			losses = append(losses, err)
		}
	}
	if len(losses) > 0 {
		t.Errorf("%s: lost %d of %d locks, such as: %v", h.id, len(losses), h.locks, losses[0])
	}
}

// A renewalStore is a server that several cases share.
type renewalStore struct {
	newLink func() (url string, _ *testserver.Relay)
	lockRow func(name string) // until the end of the test
}

var renewalStores = map[string]func(*testing.T) *renewalStore{
	"postgres": startRenewalPostgres, "mysql": startRenewalMySQL, "redis-cluster": startRenewalCluster,
}

// separateLinks returns a newLink function that gives each holder a relay of its own.
func separateLinks(t *testing.T, url, addr string) func() (string, *testserver.Relay) {
	return func() (string, *testserver.Relay) {
		relay := storetest.NewRelay(t, addr)
		return strings.Replace(url, addr, relay.Addr(), 1), relay
	}
}

func startRenewalPostgres(t *testing.T) *renewalStore {
	server, err := pgtest.StartWithTLS("-c", "fsync=off", "-c", "max_connections=200")
	must(t, err)
	t.Cleanup(server.Close)
	conn, err := pgx.Connect(t.Context(), server.URL())
	must(t, err)
	t.Cleanup(func() { conn.Close(context.Background()) })

	// As in production, a password adds two round trips to each handshake.
	must(t, os.WriteFile(server.DataDir()+"/pg_hba.conf", []byte("hostssl all all all scram-sha-256\n"), 0o600))
	_, err = conn.Exec(t.Context(), "ALTER USER postgres PASSWORD 'secret'; SELECT pg_reload_conf()")
	must(t, err)
	url := "postgres://postgres:secret@" + server.Addr() + "/postgres?sslmode=require"

	tx, err := conn.Begin(t.Context())
	must(t, err)
	return &renewalStore{
		newLink: separateLinks(t, url, server.Addr()),
		lockRow: func(name string) {
			_, err := tx.Exec(t.Context(), "DELETE FROM holdfast_locks WHERE name = $1", name)
			must(t, err)
		},
	}
}

func startRenewalMySQL(t *testing.T) *renewalStore {
	certs, err := certtest.New(t.TempDir(), "server")
	must(t, err)
	server, err := mysqltest.Start("--max-connections=200",
		"--ssl-cert="+certs.File("server.crt"), "--ssl-key="+certs.File("server.key"))
	must(t, err)
	t.Cleanup(server.Close)
	db, err := sql.Open("mysql", server.DSN())
	must(t, err)
	t.Cleanup(func() { db.Close() })
	tx, err := db.BeginTx(t.Context(), nil)
	must(t, err)
	return &renewalStore{
		newLink: separateLinks(t, server.URL()+"?tls=skip-verify", server.Addr()),
		lockRow: func(name string) {
			_, err := tx.ExecContext(t.Context(), "DELETE FROM holdfast_queue WHERE name = ?", name)
			must(t, err)
		},
	}
}

// startRenewalCluster starts a Redis Cluster whose last shard tells all clients to reach it through one relay.
func startRenewalCluster(t *testing.T) *renewalStore {
	cluster, err := redistest.StartCluster(false, "--cluster-node-timeout", "15000")
	must(t, err)
	t.Cleanup(cluster.Close)
	relay := storetest.NewRelay(t, cluster.Primaries[2].Addr())
	_, port, err := net.SplitHostPort(relay.Addr())
	must(t, err)
	_, err = cluster.Primaries[2].Do("CONFIG", "SET", "cluster-announce-port", port)
	must(t, err)
	for _, node := range cluster.Primaries {
		waitFor(t, "the cluster to learn the relay's port", func() bool {
			nodes, _ := node.Do("CLUSTER", "NODES")
			return strings.Contains(nodes, ":"+port+"@")
		})
	}
	url := "redis+cluster://" + cluster.Primaries[0].Addr()
	return &renewalStore{newLink: func() (string, *testserver.Relay) { return url, relay }}
}
