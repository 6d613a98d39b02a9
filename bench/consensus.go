package main

import (
	"context"
	"regexp"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/testserver/zktest"
	"github.com/holdfast-go/holdfast/store/etcdlock"
	"github.com/holdfast-go/holdfast/store/zklock"
)

var etcd = store{
	name: "etcd",
	start: func() (server, error) {
		c, err := etcdtest.Start(1, "--heartbeat-interval", "100", "--election-timeout", "1000")
		if err != nil {
			return server{}, err
		}
		text, err := c.Nodes[0].Get("/version")
		version := regexp.MustCompile(`"etcdserver":"([^"]+)"`).FindStringSubmatch(text)
		return server{c.Nodes[0].Addr(), version[1], c.Close}, err
	},
	open: func(ctx context.Context, addr string, o *holdfast.Options) (*holdfast.Client, error) {
		return etcdlock.Open(ctx, "etcd://"+addr, o)
	},
	peers: []locker{{"concurrency.Mutex", "go.etcd.io/etcd/client/v3", openEtcdMutex}},
	baseline: locker{"put if absent, delete", "", func(addr string) (cycle, error) {
		client, err := dialEtcd(addr)
		return func(name string) error {
			absent := clientv3.Compare(clientv3.CreateRevision(name), "=", 0)
			_, err := client.Txn(context.Background()).If(absent).Then(clientv3.OpPut(name, "")).Commit()
			if err != nil {
				return err
			}
			_, err = client.Delete(context.Background(), name)
			return err
		}, err
	}},
	speedupTargets:  [5]float64{0.95, 1.2, 20, 20, 2},
	overheadTargets: []float64{1.4},
	measureRenewal:  true,
}

func dialEtcd(addr string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: []string{addr}, DialTimeout: 5 * time.Second, Logger: zap.NewNop()})
}

// openEtcdMutex uses one session per caller, because mutexes that share a session do not exclude each other.
func openEtcdMutex(addr string) (cycle, error) {
	ctx := context.Background()
	client, err := dialEtcd(addr)
	idle := make(chan *concurrency.Session, 64)
	return func(name string) (err error) {
		var session *concurrency.Session
		select {
		case session = <-idle:
		default:
			if session, err = concurrency.NewSession(client, concurrency.WithTTL(int(ttl.Seconds()))); err != nil {
				return err
			}
		}
		defer func() { idle <- session }()
		m := concurrency.NewMutex(session, name)
		if err := m.Lock(ctx); err != nil {
			return err
		}
		return m.Unlock(ctx)
	}, err
}

var zookeeper = store{
	name: "ZooKeeper",
	start: func() (server, error) {
		s, err := zktest.Start("-XX:TieredStopAtLevel=4")
		if err != nil {
			return server{}, err
		}
		version := regexp.MustCompile(`version: ([0-9.]+)`).FindStringSubmatch(s.Admin("srvr"))
		return server{s.Addr(), version[1], s.Close}, nil
	},
	open: func(ctx context.Context, addr string, o *holdfast.Options) (*holdfast.Client, error) {
		return zklock.Open(ctx, "zookeeper://"+addr, o)
	},
	peers: []locker{{"go-zookeeper's Lock", "github.com/go-zookeeper/zk", func(addr string) (cycle, error) {
		conn, _, err := zk.Connect([]string{addr}, ttl, zk.WithLogInfo(false))
		return func(name string) error {
			lock := zk.NewLock(conn, znodePath(name), zk.WorldACL(zk.PermAll))
			if err := lock.Lock(); err != nil {
				return err
			}
			return lock.Unlock()
		}, err
	}}},
	baseline: locker{"create, delete", "", func(addr string) (cycle, error) {
		conn, _, err := zk.Connect([]string{addr}, ttl, zk.WithLogInfo(false))
		return func(name string) error {
			name = znodePath("raw/" + name)
			if _, err := conn.Create(name, nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll)); err != nil {
				return err
			}
			return conn.Delete(name, -1)
		}, err
	}},
	speedupTargets:  [5]float64{0.95, 1.5, 20, 20, 1.5},
	overheadTargets: []float64{1.4},
	measureRenewal:  true,
}

func znodePath(name string) string { return "/" + strings.ReplaceAll(name, "/", "-") }
