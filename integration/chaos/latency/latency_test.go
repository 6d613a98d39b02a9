//go:build integration

// Package latency_test delays packets, where other tests delay a stream in a relay. Only then does TCP's congestion
// control make a large request take several round trips. The tests require root, like the fault campaign.
package latency_test

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mongotest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/mongolock"
)

var must = storetest.Must

func TestLocksSurviveDistantMongoDB(t *testing.T) {
	tier.Long(t)
	const locks, roundTrip = 100, 3 * time.Second
	if !sandbox.Inside() {
		output, err := sandbox.Command(t.Context(), "-test.run=^"+t.Name()+"$").CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, output)
		}
		return
	}
	network, err := sandbox.Init()
	must(t, err)
	server, client := startMongoDB(t, network)

	leases := make([]*holdfast.Lease, locks)
	for i := range leases {
		leases[i], err = client.Acquire(t.Context(), strconv.Itoa(i))
		must(t, err)
		testserver.Sleep(10 * time.Second / locks) // spreads the renewals over their interval
	}
	must(t, network.Delay(server, roundTrip))
	testserver.Sleep(time.Minute)

	lost := slices.DeleteFunc(leases, (*holdfast.Lease).Valid)
	if len(lost) > 0 {
		t.Errorf("lost %d of %d locks, such as: %v", len(lost), locks, context.Cause(lost[0].Context()))
	}
}

// startMongoDB starts a standalone server and connects to it. Both end with the sandbox.
func startMongoDB(t *testing.T, network *sandbox.Network) (server *sandbox.Host, client *holdfast.Client) {
	hosts, err := network.AddHosts("mongodb", 1)
	must(t, err)
	server = hosts[0]
	command := []string{sandbox.Tools + "/mongodb-8.3/bin/mongod", "--dbpath=.", "--bind_ip", server.IP}
	must(t, server.Start("mongod", append(command, mongotest.Frugal()...)...))
	storetest.WaitFor(t, "the server", func() bool {
		client, err = mongolock.Open(t.Context(), "mongodb://"+server.IP, nil)
		return err == nil
	})
	return server, client
}
