//go:build integration

package etcdlock_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/once"
)

// putResults stores n records of the given size, whose keys begin with the test's name and then group.
func putResults(t *testing.T, c *etcdtest.Cluster, group string, n, size int) {
	t.Helper()
	client := newClient(t, c)
	lease := clientv3.WithLease(orPanic(client.Grant(t.Context(), 3600)).ID)
	value := strings.Repeat("x", size)
	puts := make([]clientv3.Op, n)
	for i := range puts {
		puts[i] = clientv3.OpPut(fmt.Sprintf("holdfast-results/%s/%s/%05d", t.Name(), group, i), value, lease)
	}
	for txn := range slices.Chunk(puts, min(128, 1<<20/size)) { // within the server's limits for one request
		orPanic(client.Txn(t.Context()).Then(txn...).Commit())
	}
}

// wantScan checks that a new client with the given options finds each of the test's n records once.
func wantScan(t *testing.T, c *etcdtest.Cluster, n int, opts ...grpc.DialOption) {
	t.Helper()
	results := orPanic(once.ResultsOf(t.Context(), newStore(t, newClient(t, c, opts...))))
	var keys []string
	for entry, err := range results.Scan(t.Context(), t.Name()+"/") {
		must(t, err)
		keys = append(keys, entry.Key)
	}
	yielded := len(keys)
	if distinct := len(slices.Compact(slices.Sorted(slices.Values(keys)))); yielded != n || distinct != n {
		t.Errorf("Scan yielded %d entries with %d keys, want %d", yielded, distinct, n)
	}
}

// This counts the pages. A scan also looks up each distinct lease, and these records share one.
func testScanOfSmallResults(t *testing.T, c *etcdtest.Cluster) {
	putResults(t, c, "small", 10_000, 200)
	var m meter
	wantScan(t, c, 10_000, grpc.WithChainUnaryInterceptor(m.intercept))
	if n := m.requests.Load(); n >= 50 {
		t.Errorf("the scan took %d requests, want under 50", n)
	}
}

func testScanOfLargeResults(t *testing.T, c *etcdtest.Cluster) {
	putResults(t, c, "large", 65, 128<<10)
	var m meter
	wantScan(t, c, 65, grpc.WithChainUnaryInterceptor(m.intercept))
	if n := m.requests.Load(); n != 3 {
		t.Errorf("the scan took %d requests, want 3 of at most 32 records", n)
	}
}

// The page that has grown for the small records reaches the larger ones, and exceeds what the client accepts.
func testScanWithReceiveLimit(t *testing.T, c *etcdtest.Cluster) {
	putResults(t, c, "a", 100, 200)
	putResults(t, c, "b", 300, 8<<10)
	var failures atomic.Int64
	limit := func(ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := invoke(ctx, method, request, response, conn, append(slices.Clip(opts), grpc.MaxCallRecvMsgSize(1<<20))...)
		if status.Code(err) == codes.ResourceExhausted {
			failures.Add(1)
		}
		return err
	}
	wantScan(t, c, 400, grpc.WithChainUnaryInterceptor(limit))
	if n := failures.Load(); n != 1 {
		t.Errorf("%d pages were too large, want 1", n)
	}
}
