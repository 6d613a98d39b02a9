package etcdlock

import (
	"context"
	"errors"
	"reflect"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// A member is a connection to one server of the cluster.
type member struct {
	conn    *grpc.ClientConn // nil if requests go through the application's client
	kv      clientv3.KV
	lessor  clientv3.Lease
	watcher clientv3.Watcher
	logins  loginGroup

	ctx    context.Context // canceled by close
	cancel context.CancelFunc
}

// copyClient returns a shallow copy of client, whose endpoints never change. It shares everything else with client,
// including the auth token, and must not be closed.
//
// Client.Dial reads the endpoints without locking their mutex, so on the original it would race with SetEndpoints and
// with AutoSyncInterval. The mutex is not exported, hence the reflection. Holding it during Dial instead would stall
// the application if its dials block, and could deadlock with a version of Dial that does lock it.
func copyClient(client *clientv3.Client) *clientv3.Client {
	original := reflect.ValueOf(client).Elem()
	field := original.FieldByName("epMu")
	if field.IsValid() && field.Type() == reflect.TypeFor[*sync.RWMutex]() { // a later version may differ
		mu := (*sync.RWMutex)(field.UnsafePointer())
		mu.RLock()
		defer mu.RUnlock()
	}
	clone := &clientv3.Client{}
	reflect.ValueOf(clone).Elem().Set(original) // vet rejects an assignment, because of the logger's atomic pointer
	return clone
}

// dialMember connects to endpoint and waits until the server is healthy. The member keeps its own copy of client.
func dialMember(ctx context.Context, client *clientv3.Client, endpoint string) (*member, error) {
	client = copyClient(client)
	conn, err := client.Dial(endpoint)
	if err != nil {
		return nil, classify(err)
	}
	// The connection logs in through client.Auth. The original uses the application's connection, which may be dead, or
	// be waiting for up to two minutes to reconnect.
	client.Auth = clientv3.NewAuthFromAuthClient(pb.NewAuthClient(conn), client)
	m := &member{
		conn:    conn,
		kv:      clientv3.NewKVFromKVClient(pb.NewKVClient(conn), client),
		lessor:  clientv3.NewLeaseFromLeaseClient(pb.NewLeaseClient(conn), client, driver.RequestTimeout),
		watcher: clientv3.NewWatchFromWatchClient(pb.NewWatchClient(conn), client),
		logins:  loginGroup{mutex: make(chan struct{}, 1)},
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	if err := m.waitHealthy(ctx); err != nil {
		m.close()
		return nil, err
	}
	return m, nil
}

// waitHealthy blocks until the server completes a linearizable read, which shows that it is up to date and can reach
// a majority. It waits out an election, but returns an error as soon as the connection fails.
func (m *member) waitHealthy(ctx context.Context) error {
	ctx = withMember(clientv3.WithRequireLeader(ctx), m)
	for {
		_, err := pb.NewKVClient(m.conn).Range(ctx, &pb.RangeRequest{Key: []byte(rootPrefix), CountOnly: true})
		err = rpctypes.Error(err)
		if err == nil || errorCode(err) == codes.PermissionDenied { // etcd checks permissions after the quorum
			return nil
		}
		_, fromServer := errors.AsType[rpctypes.EtcdError](err)
		err = classify(err)
		if !fromServer || !isTransient(err) {
			return err
		}
		if !retry.SleepJitter(ctx, retryInterval) {
			return err
		}
	}
}

// call runs request, and cancels it if m is closed. Closing the connection is not enough, because the etcd client
// would keep retrying on it for several seconds.
func (m *member) call(ctx context.Context, request func(context.Context, *member) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()
	return request(withMember(ctx, m), m)
}

// connected reports whether m is non-nil and its connection is established.
func (m *member) connected() bool {
	return m != nil && (m.conn == nil || m.conn.GetState() == connectivity.Ready)
}

// close aborts the member's requests and watches. It does nothing if m is nil.
func (m *member) close() {
	if m != nil && m.conn != nil {
		m.cancel()
		_ = m.conn.Close()
		_ = m.watcher.Close()
		_ = m.lessor.Close()
	}
}
