package etcdlock_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/test/bufconn"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/etcdlock"
)

// connectInMemory returns a store that is connected to a fakeServer without a socket, and a hold that it can release.
//
// The store decides on a failover by how long responses take. In a synctest bubble, that depends only on intercept, and
// not on the load of the machine.
func connectInMemory(t *testing.T, intercept grpc.UnaryClientInterceptor) (driver.Store, *driver.Hold) {
	t.Helper()
	listener := bufconn.Listen(1 << 16)
	new(fakeServer).serve(t, listener)
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	client := orPanic(clientv3.New(clientv3.Config{
		Endpoints:   []string{"memory"},
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithChainUnaryInterceptor(intercept)},
	}))
	t.Cleanup(func() { _ = client.Close() })
	store := etcdlock.New(client)
	t.Cleanup(func() { _ = store.Close() })

	h := &driver.Hold{Name: "job", Owner: driver.NewOwner(), Limit: 1, Token: 1}
	if err := store.Release(t.Context(), h, 0); err != nil { // the store connects on first use
		t.Fatal(err)
	}
	synctest.Wait() // gRPC can complete a request before it reports that the connection is ready
	return store, h
}

// When the whole cluster recovers from a stall, a new connection may respond just before the current one. Switching
// to it would abort and resend every request in flight.
func TestStalledClusterCausesNoFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var current, stalled atomic.Pointer[grpc.ClientConn]
		recovered, endStall := context.WithCancel(t.Context())
		defer endStall()
		intercept := func(ctx context.Context, method string, request, response any,
			conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			if stalled.Load() == conn {
				<-recovered.Done()
			} else if stalled.Load() != nil {
				time.AfterFunc(10*time.Millisecond, endStall)
			}
			if _, isTxn := request.(*pb.TxnRequest); isTxn {
				current.Store(conn)
			}
			return invoke(ctx, method, request, response, conn, opts...)
		}
		store, h := connectInMemory(t, intercept)
		stalled.Store(current.Load())
		if err := store.Release(t.Context(), h, 0); err != nil {
			t.Fatal(err)
		}
		if current.Load() != stalled.Load() {
			t.Error("the store switched to a new connection")
		}
	})
}

func TestFailoverResendsRequestInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var current, failed atomic.Pointer[grpc.ClientConn]
		var wasted atomic.Int32
		intercept := func(ctx context.Context, method string, request, response any,
			conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			if _, isTxn := request.(*pb.TxnRequest); failed.Load() == conn {
				conn.WaitForStateChange(ctx, connectivity.Ready) // no response until the store closes the connection
				wasted.Add(1)
			} else if isTxn {
				current.Store(conn)
			}
			return invoke(ctx, method, request, response, conn, opts...)
		}
		store, h := connectInMemory(t, intercept)
		failed.Store(current.Load())
		if err := store.Release(t.Context(), h, 0); err != nil || wasted.Load() > 10 {
			t.Errorf("Release = %v after %d requests on the failed connection, want nil after a few", err, wasted.Load())
		}
	})
}
