//go:build upgrade && linux

package upgrade_test

import (
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/hazelcasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/kubetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/memcachedtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mongotest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mysqltest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/s3test"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/zktest"
)

type store struct {
	name            string
	start           func(*testing.T) (url string) // on new servers, which stop at the end of the test
	connectionBound bool                          // the daemon refuses it
	lacksResults    bool                          // it cannot keep the results of holdfast once
}

var stores = []store{
	{name: "Files", start: func(t *testing.T) string { return "file://" + t.TempDir() }, connectionBound: true},
	{name: "Redis", start: starter(redistest.Start)},
	{name: "RedisCluster", start: starter(startRedisCluster)},
	{name: "Redlock", start: startRedlock, lacksResults: true},
	{name: "PostgreSQL", start: starter(pgtest.Start)},
	{name: "MySQL", start: starter(mysqltest.Start)},
	{name: "MySQLSession", start: mysqlInMode("session"), connectionBound: true},
	{name: "MySQLRow", start: mysqlInMode("row"), connectionBound: true},
	{name: "MariaDB", start: starter(mysqltest.StartMariaDB)},
	{name: "MongoDB", start: starter(mongotest.Start)},
	{name: "etcd", start: starter(startEtcd)},
	{name: "ZooKeeper", start: starter(zktest.Start), lacksResults: true},
	{name: "Hazelcast", start: startHazelcast, lacksResults: true},
	{name: "Kubernetes", start: starter(kubetest.Start), lacksResults: true},
	{name: "S3", start: starter(s3test.Start)},
	{name: "memcached", start: starter(memcachedtest.Start), lacksResults: true},
}

type server interface {
	URL() string
	Close()
}

// starter adapts a fixture's constructor.
func starter[S server](start func(...string) (S, error)) func(*testing.T) string {
	return func(t *testing.T) string {
		t.Helper()
		s, err := start()
		storetest.Must(t, err)
		t.Cleanup(s.Close)
		return s.URL()
	}
}

func startRedisCluster(...string) (*redistest.Cluster, error) { return redistest.StartCluster(false) }

func startEtcd(...string) (*etcdtest.Cluster, error) { return etcdtest.Start(1) }

func startRedlock(t *testing.T) string {
	var hosts []string
	for range 3 {
		hosts = append(hosts, strings.TrimPrefix(starter(redistest.Start)(t), "redis://"))
	}
	return "redlock://" + strings.Join(hosts, ",")
}

func mysqlInMode(mode string) func(*testing.T) string {
	return func(t *testing.T) string { return starter(mysqltest.Start)(t) + "?mode=" + mode }
}

func startHazelcast(t *testing.T) string {
	cluster, err := hazelcasttest.Start(driver.DefaultTTL)
	storetest.Must(t, err)
	t.Cleanup(cluster.Close)
	return cluster.URL(0)
}
