//go:build integration

package etcdlock_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestHandOff(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	operator := newClient(t, c)
	storetest.RunHandOff(t, storetest.WatchServer{
		Addr: c.Nodes[0].Addr(),
		Open: func(t *testing.T, addr string, _ time.Duration) (driver.Store, func(*driver.Hold) bool) {
			spy := new(watchSpy)
			return spy.open(t, addr), func(*driver.Hold) bool { return spy.hasRead.Load() && spy.watching.Load() }
		},
		RemoveAll: func(t *testing.T, name string) {
			oldestFirst := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)
			var deletes []clientv3.Op
			entries := orPanic(operator.Get(t.Context(), "holdfast/"+name+"\n", clientv3.WithPrefix(), oldestFirst))
			for _, kv := range entries.Kvs {
				deletes = append(deletes, clientv3.OpDelete(string(kv.Key)))
			}
			orPanic(operator.Txn(t.Context()).Then(deletes...).Commit())
		},
		Compact: func(t *testing.T) {
			revision := orPanic(operator.Put(t.Context(), "unrelated", "")).Header.Revision
			orPanic(operator.Compact(t.Context(), revision, clientv3.WithCompactPhysical()))
		},
	})
}

// The waiter's entry is removed after it has read the queue but before its watch has started.
func TestRemovalBeforeWatchStarts(t *testing.T) {
	t.Parallel()
	c, ctx := start(t, 1), t.Context()
	spy := &watchSpy{gate: make(chan struct{})}
	a, b := newStore(t, newClient(t, c)), spy.open(t, c.Nodes[0].Addr())
	holder, r := storetest.Acquire(t, a, storetest.WaitRequest(t, "job")), storetest.WaitRequest(t, "job")
	result := make(chan error, 1)
	go func() {
		h, err := b.Acquire(ctx, r)
		if err == nil {
			err = renew(ctx, b, h, h.TTL)
		}
		result <- err
	}()
	waitFor(t, "the read", spy.hasRead.Load)
	must(t, a.Release(ctx, &driver.Hold{Request: *r}, 0))
	close(spy.gate)
	waitFor(t, "the watch", spy.watching.Load)
	must(t, a.Release(ctx, holder, 0))
	must(t, <-result)
}

// A watchSpy observes a waiter as it starts to watch a queue.
type watchSpy struct {
	gate              chan struct{} // if not nil, delays watches until it is closed
	hasRead, watching atomic.Bool
}

func (s *watchSpy) open(t *testing.T, addr string) driver.Store {
	client := orPanic(clientv3.New(clientv3.Config{
		Endpoints: []string{addr}, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(s.unary), grpc.WithChainStreamInterceptor(s.stream)},
	}))
	t.Cleanup(func() { _ = client.Close() })
	return newStore(t, client)
}

func (s *watchSpy) unary(ctx context.Context, method string, request, response any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	err := invoke(ctx, method, request, response, conn, opts...)
	if txn, ok := request.(*pb.TxnRequest); ok && txn.Success[0].GetRequestRange().GetMaxCreateRevision() > 0 {
		s.hasRead.Store(true)
	}
	return err
}

func (s *watchSpy) stream(ctx context.Context, desc *grpc.StreamDesc,
	conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if s.gate != nil {
		select {
		case <-s.gate:
		case <-ctx.Done():
		}
	}
	stream, err := open(ctx, desc, conn, method, opts...)
	return spiedStream{stream, s}, err
}

type spiedStream struct {
	grpc.ClientStream
	spy *watchSpy
}

func (s spiedStream) RecvMsg(message any) error {
	defer s.spy.watching.Store(true)
	return s.ClientStream.RecvMsg(message)
}
