//go:build integration

package etcdlock_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// When the whole cluster recovers from a stall, a new connection may respond just before the current one. Switching
// to it would abort and resend every request in flight.
//
// The test is not parallel, because the other tests can delay a goroutine by more than the store's margin of 300 ms.
func TestStalledClusterCausesNoFailover(t *testing.T) {
	tier.Slow(t)
	var current, stalled atomic.Pointer[grpc.ClientConn]
	recovered, endStall := context.WithCancel(t.Context())
	defer endStall()
	intercept := func(ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		_, isHealthCheck := request.(*pb.RangeRequest)
		if stalled.Load() == conn {
			<-recovered.Done()
		} else if stalled.Load() != nil {
			time.AfterFunc(10*time.Millisecond, endStall)
		}
		if isHealthCheck && stalled.Load() != nil {
			return nil // keeps the server's speed out of the race
		}
		current.Store(conn)
		return invoke(ctx, method, request, response, conn, opts...)
	}
	store := newStore(t, newClient(t, start(t, 1), grpc.WithChainUnaryInterceptor(intercept)))
	h := must(store.Acquire(t.Context(), newRequest("job")))
	stalled.Store(current.Load())
	check(t, store.Release(t.Context(), h, 0))
	if current.Load() != stalled.Load() {
		t.Error("the store switched to a new connection")
	}
}

func TestFailoverResendsRequestInFlight(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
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
	store := newStore(t, newClient(t, start(t, 1), grpc.WithChainUnaryInterceptor(intercept)))
	h := must(store.Acquire(t.Context(), newRequest("job")))
	failed.Store(current.Load())
	if err := store.Release(t.Context(), h, 0); err != nil || wasted.Load() > 10 {
		t.Errorf("Release = %v after %d requests on the failed connection, want nil after a few", err, wasted.Load())
	}
}
