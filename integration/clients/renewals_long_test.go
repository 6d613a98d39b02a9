//go:build integration

package clients_test

// Each of these cases has cost healthy locks under some design for renewals. Run them all after any change to it.

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/internal/wire"
)

func TestHealthyLocksSurvive(t *testing.T) {
	tier.Long(t)
	// These cases sleep for a minute each. They run beside each other, but beside no other test.
	runCase := func(name string, test func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
	for _, c := range []renewalCase{
		{name: "SlowShard", stores: []string{"redis-cluster"}, locks: 300, roundTrip: 3 * time.Second},
		{name: "DistantRedis", stores: []string{"redis"}, locks: 600, roundTrip: 500 * time.Millisecond},
		{name: "DistantMongoDB", stores: []string{"mongodb"}, locks: 100, roundTrip: 3 * time.Second},
	} {
		c.holders = allHolders
		runCase(c.name, func(t *testing.T) { runRenewalCases(t, c) })
	}
	runCase("DistantPostgres", testDistantPostgres)
	runCase("SilentShard", testSilentShard)
	runCase("NeighborsLockedRows", testNeighborsLockedRows)
	runCase("HungDaemon", testHungDaemon)
	runCase("ManySmallClients", testManySmallClients)
	t.Run("ReleasesOnMongoDB", testReleasesOnMongoDB)
}

// startAllHolders starts one of each of allHolders.
func startAllHolders(t *testing.T, url string, locks int) (holders []*renewalHolder) {
	for _, kind := range allHolders {
		holders = append(holders, startHolder(t, t.Name(), kind, url, locks))
	}
	return holders
}

// A handshake takes too long at this distance, so the helper must keep the connections that it has. Go is left out,
// because it does not reliably keep its locks here; see docs/concepts/leases-and-ttl.md.
func testDistantPostgres(t *testing.T) {
	runRenewalCases(t, renewalCase{
		name: "DistantPostgres", stores: []string{"postgres"}, holders: []string{"helper"}, locks: 100,
		roundTrip: 3 * time.Second,
	})
}

// Exactly the locks on the silent shard are lost.
func testSilentShard(t *testing.T) {
	store := startRenewalCluster(t)
	url, relay := store.newLink()
	holders := startAllHolders(t, url, 300)
	holders = append(holders, startHolder(t, "larger", "helper", url, 900))
	holdDuring(t, holders, func() func() {
		keys, err := store.distantShard.Do("KEYS", "*")
		must(t, err)
		for _, h := range holders {
			for i := range h.locks {
				if strings.Contains(keys+"\n", ":"+h.lockName(i)+"\n") {
					h.mustLose[i] = true
				}
			}
		}
		return relay.Freeze()
	})
}

// Another application's renewals join the same batches in a shared daemon, and keep failing.
func testNeighborsLockedRows(t *testing.T) {
	store := startRenewalPostgres(t)
	storeURL, _ := store.newLink()
	url := "holdfast://" + startDaemon(t, storeURL).Addr()
	neighbor := startHolder(t, "neighbor", "helper", url, 10)
	holders := append(startAllHolders(t, url, 500), neighbor)
	holdDuring(t, holders, lockedRows(store, neighbor, neighbor.locks))
}

// The renewals that the first daemon never answers must leave room for those to the second.
func testHungDaemon(t *testing.T) {
	storeURL, _ := startRenewalRedis(t).newLink()
	first, second := startDaemon(t, storeURL), startDaemon(t, storeURL)
	holders := startAllHolders(t, "holdfast://"+first.Addr()+","+second.Addr(), 1000)
	holdDuring(t, holders, first.Pause)
}

// Each client sends batches of two, which the daemon must combine, or it runs out of connections to the store.
func testManySmallClients(t *testing.T) {
	const clients = 100
	store := startRenewalPostgres(t)
	storeURL, relay := store.newLink()
	url := "holdfast://" + startDaemon(t, storeURL).Addr()
	var holders []*renewalHolder
	for i := range clients {
		holders = append(holders, startHolder(t, strconv.Itoa(i), "go", url, 2))
	}
	holdDuring(t, holders, slowLink(relay, 2*time.Second))
}

// Ten members of a batch are released each second, so every write to the store finds some of them missing.
func testReleasesOnMongoDB(t *testing.T) {
	store := startRenewalMongoDB(t)
	nearURL, _ := store.newLink()
	distantURL, relay := store.newLink()
	near, distant := startDaemon(t, nearURL), startDaemon(t, distantURL)
	ids := make([]string, 200)
	for i := range ids {
		var lease wire.Lease
		distant.post(t, "/v1/acquire", named(fmt.Sprint("released/", i)), &lease)
		ids[i] = lease.ID
	}
	relay.SetLatency(150 * time.Millisecond)

	answered := make(chan struct{})
	var releases sync.WaitGroup
	defer releases.Wait()
	defer close(answered)
	releases.Go(func() {
		pace := time.Tick(100 * time.Millisecond)
		for _, id := range ids[1:] {
			select {
			case <-pace:
				near.post(t, "/v1/release", fields{"id": id}, nil)
			case <-answered:
				return
			}
		}
		t.Error("the renewal was not answered while the releases lasted")
	})
	var response wire.RenewManyResponse
	distant.post(t, "/v1/renew-many", wire.RenewManyRequest{IDs: ids}, &response)
	t.Logf("answered after %v", response.Waited.Duration())
	must(t, response.Locks[0].Err())
}
