//go:build linux && integration

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

const plainHTTPName = "plain HTTP"

var daemon = store{
	name: "daemon", title: "Daemon on Redis", start: startDaemonOnRedis, protocol: httpProtocol,
	libraries: []*library{holdfastOn("holdfast://%s")},
}

// The lock services, in which a server runs the locking algorithm for a thin client.
var (
	daemonClients = []*library{holdfastOn("holdfast://%s"), {name: plainHTTPName, open: openPlainHTTP}}

	redisService    = store{name: daemon.name, title: daemon.title, start: daemon.start, libraries: daemonClients}
	embeddedService = store{
		name: "embedded", title: "Daemon, embedded store", start: startEmbedded, libraries: daemonClients,
	}
	etcdService = store{
		name: etcd.name, title: "etcd's lock API", start: startEtcd,
		libraries: []*library{{name: plainHTTPName, open: openEtcdGateway}, {name: "gRPC", open: openEtcdLockAPI}},
	}
)

func startDaemonOnRedis(srv *server) error {
	if err := startRedis(srv); err != nil {
		return err
	}
	storeURL := fmt.Sprintf(redisURL, srv.addrs[0])
	srv.addrs = nil // clients connect only to the daemon
	return startDaemon(srv, func(string) []string { return []string{"--store", storeURL} })
}

func startEmbedded(srv *server) error {
	return startDaemon(srv, func(dir string) []string { return []string{"--data", filepath.Join(dir, "data")} })
}

// startDaemon builds holdfastd and starts it with the flags that storeFlags returns for a temporary directory.
func startDaemon(srv *server, storeFlags func(dir string) []string) error {
	tools, err := testserver.All.Tool(".")
	if err != nil {
		return err
	}
	program := filepath.Join(tools, "holdfastd")
	if err := testserver.BuildDaemon(program); err != nil {
		return err
	}
	return runDaemon(srv, program, storeFlags)
}

// runDaemon is like startDaemon for a program that has been built.
func runDaemon(srv *server, program string, storeFlags func(dir string) []string) error {
	s, err := testserver.NewServer("holdfastd")
	if err != nil {
		return err
	}
	s.Command = func() *exec.Cmd {
		return exec.Command(program, append(storeFlags(s.Dir), "--listen", s.Addr(), "--allow-anonymous")...)
	}
	s.Ready = func() bool {
		client, err := daemonlock.OpenStore(context.Background(), "holdfast://"+s.Addr())
		if err != nil {
			return false
		}
		return client.Close() == nil
	}
	err = s.Start()
	srv.add(s.Addr(), s.Close)
	return err
}

// errRefused means that the server is overloaded, and has responded with status 429.
var errRefused = errors.New("too many requests")

// A jsonClient sends JSON requests over HTTP/1.1, and keeps a connection for each concurrent caller.
type jsonClient struct {
	base string
	http *http.Client
}

func newJSONClient(addr string, callers int) *jsonClient {
	return &jsonClient{"http://" + addr, &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callers}}}
}

type object = map[string]any

// post decodes the response into result, unless that is nil. Any status but 2xx is an error.
func (c *jsonClient) post(path string, request object, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	response, err := c.http.Post(c.base+path, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	body, err = io.ReadAll(response.Body)
	if response.StatusCode == http.StatusTooManyRequests {
		return fmt.Errorf("%s: %w: %s", path, errRefused, body)
	}
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s: %s", path, response.Status, body)
	}
	if err != nil || result == nil {
		return err
	}
	return json.Unmarshal(body, result)
}

// openPlainHTTP is the least that a client of the daemon can do. It neither renews nor retries.
func openPlainHTTP(addrs []string, contenders int) (lockFunc, error) {
	client := newJSONClient(addrs[0], contenders)
	return func(name string) (unlockFunc, error) {
		var lease struct{ ID string }
		err := client.post("/v1/acquire", object{"name": name, "wait_ms": (10 * time.Second).Milliseconds()}, &lease)
		return func() error { return client.post("/v1/release", object{"id": lease.ID}, nil) }, err
	}, nil
}

// openEtcdGateway uses etcd's lock API through its JSON gateway, with one lease for all locks.
func openEtcdGateway(addrs []string, contenders int) (lockFunc, error) {
	client := newJSONClient(addrs[0], contenders)
	var lease struct{ ID string }
	err := client.post("/v3/lease/grant", object{"TTL": int(ttl.Seconds())}, &lease)
	return func(name string) (unlockFunc, error) {
		var lock struct{ Key []byte }
		err := client.post("/v3/lock/lock", object{"name": []byte(name), "lease": lease.ID}, &lock)
		return func() error { return client.post("/v3/lock/unlock", object{"key": lock.Key}, nil) }, err
	}, err
}

// openEtcdLockAPI uses etcd's lock API over gRPC, with one lease for all locks.
func openEtcdLockAPI(addrs []string, _ int) (lockFunc, error) {
	ctx := context.Background()
	client, err := clientv3.New(clientv3.Config{Endpoints: addrs, Logger: zap.NewNop()})
	if err != nil {
		return nil, err
	}
	session, err := concurrency.NewSession(client, concurrency.WithTTL(int(ttl.Seconds())))
	api := v3lockpb.NewLockClient(client.ActiveConnection())
	return func(name string) (unlockFunc, error) {
		lock, err := api.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(session.Lease())})
		return func() error {
			_, err := api.Unlock(ctx, &v3lockpb.UnlockRequest{Key: lock.GetKey()})
			return err
		}, err
	}, err
}
