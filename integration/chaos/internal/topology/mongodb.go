//go:build linux

package topology

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/holdfast-go/holdfast/integration/chaos/internal/sandbox"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mongotest"
)

func mongodbTopology() Topology {
	return Topology{
		Name: "mongodb", Burst: 4, Quorum: true, New: newMongoDB,
		Faults: slices.Concat(leaderFaults, followerFaults, workerFaults, loadFaults,
			[]Fault{switchover, restartAll, rollingRestart, loseMajority, slowCommit}),
	}
}

// mongodb is a replica set of three members.
type mongodb struct{ servers }

const mongodbElectionTimeout = 5 * time.Second

func newMongoDB(c Config) (Cluster, error) {
	hosts, err := c.Network.AddHosts("mongodb", 3)
	for _, h := range hosts {
		err = errors.Join(err, os.Mkdir(h.Dir+"/data", 0o700))
	}
	return mongodb{hosts}, err
}

func (m mongodb) URL() string { return "mongodb://" + sandbox.IPs(m.servers) + "/?replicaSet=locks" }

func (m mongodb) command(h *sandbox.Host) []string {
	return slices.Concat([]string{sandbox.Tools + "/mongodb-8.3/bin/mongod"}, mongotest.Frugal(), []string{
		"--replSet=locks", "--oplogSize=100", "--dbpath=data", "--bind_ip", h.IP,
		"--setParameter=shutdownTimeoutMillisForSignaledShutdown=2000",
		// A secondary otherwise tries a silent primary twice, for 7.5 s each time, before it follows the new one.
		"--setParameter=oplogFetcherSteadyStateMaxFetcherRestarts=0",
	})
}

// run runs an administrative command on one member.
func (m mongodb) run(h *sandbox.Host, name string, value any) (bson.Raw, error) {
	client, err := mongo.Connect(options.Client().SetHosts([]string{h.IP}).SetDirect(true).SetTimeout(requestTimeout))
	if err != nil {
		return nil, err
	}
	ctx := context.Background()
	reply, err := client.Database("admin").RunCommand(ctx, bson.M{name: value}).Raw()
	return reply, errors.Join(err, client.Disconnect(ctx))
}

type mongodbState struct {
	SetName           string
	Primary           string
	IsWritablePrimary bool
	Secondary         bool
}

func (m mongodb) state(h *sandbox.Host) (state mongodbState, err error) {
	reply, err := m.run(h, "hello", 1)
	if err != nil {
		return state, err
	}
	err = bson.Unmarshal(reply, &state)
	return state, err
}

func (m mongodb) Repair() error {
	return m.start("mongod", m.command, func(h *sandbox.Host) error {
		state, err := m.state(h)
		switch {
		case err != nil:
			return err
		case state.SetName == "" && h == m.servers[0]:
			return errors.Join(errors.New("the member has no configuration"), m.initiate())
		case state.Primary == "", !state.IsWritablePrimary && !state.Secondary:
			return fmt.Errorf("the member has not joined: %+v", state)
		}
		return nil
	})
}

func (m mongodb) initiate() error {
	var members []bson.M
	for i, h := range m.servers {
		members = append(members, bson.M{"_id": i, "host": h.IP})
	}
	_, err := m.run(m.servers[0], "replSetInitiate", bson.M{"_id": "locks", "members": members, "settings": bson.M{
		"electionTimeoutMillis": mongodbElectionTimeout.Milliseconds(), "heartbeatIntervalMillis": 500,
		"catchUpTimeoutMillis": 500, // a new primary otherwise waits for its heartbeats to a silent one to time out
	}})
	return err
}

func (m mongodb) Roles() (leader, follower *sandbox.Host, err error) {
	return m.findLeader(func(h *sandbox.Host) bool {
		state, err := m.state(h)
		return err == nil && state.IsWritablePrimary
	})
}

func (m mongodb) switchover(_, to *sandbox.Host) error {
	return retry("step up", func() error {
		_, err := m.run(to, "replSetStepUp", 1)
		return err
	})
}
