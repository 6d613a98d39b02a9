//go:build linux && integration

package main

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/hazelcasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/zktest"
	"github.com/holdfast-go/holdfast/store/hazelcastlock"
)

const etcdMutexName = "concurrency.Mutex"

var etcd = store{
	name: "etcd", title: "etcd", start: startEtcd, protocol: grpcProtocol,
	libraries: []*library{
		holdfastOn("etcd://%s"),
		{name: etcdMutexName, open: crowdOfOne(openEtcdMutex), openCrowd: openEtcdMutex, renewsLeases: true},
	},
}

var zookeeper = store{
	name: "zookeeper", title: "ZooKeeper", start: startZooKeeper, jvm: true, protocol: zookeeperProtocol,
	libraries: []*library{
		holdfastOn("zookeeper://%s"),
		{name: "go-zookeeper", open: crowdOfOne(openZooKeeperLock), openCrowd: openZooKeeperLock},
	},
}

var hazelcast = store{
	name: "hazelcast", title: "Hazelcast", start: startHazelcast, jvm: true, protocol: hazelcastProtocol,
	libraries: []*library{holdfastOn("hazelcast://%s/locks")},
}

func startEtcd(srv *server) error {
	c, err := etcdtest.Start(1, "--heartbeat-interval=100", "--election-timeout=1000") // etcd's defaults
	if err != nil {
		return err
	}
	srv.add(c.Nodes[0].Addr(), c.Close)
	srv.setVersion("etcd", etcdtest.Version)
	return nil
}

func startZooKeeper(srv *server) error {
	s, err := zktest.New("-Xms512m", "-Xmx512m")
	if err != nil {
		return err
	}
	if srv.durable {
		s.Config = []string{"forceSync=yes"}
	}
	err = s.Start()
	srv.add(s.Addr(), s.Close)
	srv.setVersion("ZooKeeper", s.Admin("srvr"))
	return err
}

// startHazelcast starts three members and directs clients to the leader, so that no run pays for an extra hop.
func startHazelcast(srv *server) error {
	c, err := hazelcasttest.Start(2 * ttl)
	if err != nil {
		return err
	}
	srv.cleanups = append(srv.cleanups, c.Close)
	client, err := hazelcastlock.OpenStore(context.Background(), c.URL(0), ttl) // creates the CP group
	if err != nil {
		return err
	}
	leader, err := c.Leader()
	if err := errors.Join(err, client.Close()); err != nil {
		return err
	}
	srv.addrs = []string{c[leader].Addr()}
	log, err := os.ReadFile(c[leader].Log)
	_, banner, _ := strings.Cut(string(log), "Hazelcast Platform")
	srv.setVersion("Hazelcast", banner)
	return err
}

// openEtcdMutex gives each contender one session, and therefore one keepalive, for all of its locks.
func openEtcdMutex(addrs []string, n int) ([]lockFunc, error) {
	ctx := context.Background()
	client, err := clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	locks := make([]lockFunc, n)
	for i := range locks {
		session, err := concurrency.NewSession(client, concurrency.WithTTL(int(ttl.Seconds())))
		if err != nil {
			return nil, err
		}
		locks[i] = func(name string) (unlockFunc, error) {
			m := concurrency.NewMutex(session, name)
			return func() error { return m.Unlock(ctx) }, m.Lock(ctx)
		}
	}
	return locks, nil
}

// openZooKeeperLock returns the same function n times, because every call to it creates its own node.
func openZooKeeperLock(addrs []string, n int) ([]lockFunc, error) {
	conn, _, err := zk.Connect(addrs, ttl, zk.WithLogInfo(false))
	lock := func(name string) (unlockFunc, error) {
		l := zk.NewLock(conn, "/"+name, zk.WorldACL(zk.PermAll))
		return l.Unlock, l.Lock()
	}
	return slices.Repeat([]lockFunc{lock}, n), err
}
