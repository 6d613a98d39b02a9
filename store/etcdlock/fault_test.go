//go:build integration

package etcdlock_test

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/etcdlock"
)

func roles(t *testing.T, c *etcdtest.Cluster) (leader *etcdtest.Node, followers []*etcdtest.Node) {
	t.Helper()
	var i int
	waitFor(t, "a leader", func() bool {
		i = slices.IndexFunc(c.Nodes, (*etcdtest.Node).IsLeader)
		return i >= 0
	})
	return c.Nodes[i], slices.Delete(slices.Clone(c.Nodes), i, i+1)
}

// openThrough returns a lock client that knows all members of c but is connected to the given one.
func openThrough(t *testing.T, c *etcdtest.Cluster, n *etcdtest.Node) *holdfast.Client {
	t.Helper()
	client := newClient(t, c)
	client.SetEndpoints(n.Addr())
	locks := orPanic(holdfast.New(etcdlock.New(client), nil))
	t.Cleanup(func() { _ = locks.Close() })
	orPanic(locks.Inspect(t.Context(), "connect"))
	client.SetEndpoints(c.Nodes[0].Addr(), c.Nodes[1].Addr(), c.Nodes[2].Addr())
	return locks
}

func TestMemberFailure(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, fault := range []string{"PausedLeader", "PausedFollower", "KilledLeader"} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			c, ctx := start(t, 3), t.Context()
			victim, followers := roles(t, c)
			if fault == "PausedFollower" {
				victim = followers[0]
			}
			locks := openThrough(t, c, victim)
			lease := orPanic(locks.Acquire(ctx, "job"))
			waiter := startWaiter(t, openThrough(t, c, victim), "job")
			if fault == "KilledLeader" {
				victim.Kill()
			} else {
				defer victim.Pause()()
			}

			// Once the client has recovered, no request may go to the failed member again.
			waitFor(t, "a renewal", func() bool { return lease.Renew(ctx) == nil })
			for range 20 {
				other, err := locks.TryAcquire(ctx, "other")
				must(t, err)
				must(t, other.Release())
			}
			must(t, errors.Join(lease.Release(), <-waiter))
			open(t, c.URL(), nil)
		})
	}
}

// The only endpoint is a load balancer, which sends new connections to a healthy member but keeps existing ones open.
func TestFailoverBehindLoadBalancer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	leader, followers := roles(t, start(t, 3))
	balancer := storetest.NewRelay(t, followers[0].Addr())
	lease := orPanic(open(t, "etcd://"+balancer.Addr()+"?keepalive-time=1h", nil).Acquire(t.Context(), "job"))
	balancer.SetTarget(leader.Addr())
	defer followers[0].Pause()()
	waitFor(t, "a renewal", func() bool { return lease.Renew(t.Context()) == nil })
	must(t, lease.Release())
}

// A leader that loses its majority keeps acknowledging keep-alives until its election timeout.
func TestLeaderWithoutMajorityConfirmsNothing(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	leader, followers := roles(t, start(t, 3))
	store := open(t, "etcd://"+leader.Addr(), nil).Store()
	h := orPanic(store.Acquire(t.Context(), newRequest("job")))
	for _, n := range followers {
		n.Kill()
	}
	var wg sync.WaitGroup
	for _, ttl := range []time.Duration{h.TTL, h.TTL / 10} {
		wg.Go(func() {
			ctx, cancel := netcall.WithRequestTimeout(t.Context()) // a renewal has no timeout of its own
			defer cancel()
			if err := renew(ctx, store, h, ttl); !errors.Is(err, driver.ErrUnavailable) {
				t.Errorf("Renew with TTL %v = %v, want ErrUnavailable", ttl, err)
			}
		})
	}
	wg.Wait()
}

func TestTimeoutIsIndependentOfTTL(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	store := open(t, c.URL(), nil).Store()
	defer c.Nodes[0].Pause()()
	ctx, cancel := context.WithTimeout(t.Context(), 5*driver.RequestTimeout)
	defer cancel()
	if _, err := store.Acquire(ctx, newRequest("job")); !errors.Is(err, driver.ErrUnavailable) || ctx.Err() != nil {
		t.Errorf("Acquire = %v with context error %v, want a prompt ErrUnavailable", err, ctx.Err())
	}
}

// A txnTrap fails one transaction as if the connection had broken, and keeps the request for a later replay.
type txnTrap struct {
	armed   atomic.Bool
	deliver bool // lose the response instead of the request
	request *pb.TxnRequest
}

func (p *txnTrap) intercept(ctx context.Context, method string, request, response any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	txn, ok := request.(*pb.TxnRequest)
	if !ok || len(txn.Compare) == 0 || !p.armed.Swap(false) {
		return invoke(ctx, method, request, response, conn, opts...)
	}
	p.request = txn
	if p.deliver {
		_ = invoke(ctx, method, request, response, conn, opts...)
	}
	return status.Error(codes.Unavailable, "connection lost")
}

func TestLostResponses(t *testing.T) {
	t.Parallel()
	trap, ctx := &txnTrap{deliver: true}, t.Context()
	store := newStore(t, newClient(t, start(t, 1), grpc.WithChainUnaryInterceptor(trap.intercept)))
	trap.armed.Store(true)
	h := orPanic(store.Acquire(ctx, newRequest("job")))
	trap.armed.Store(true)
	must(t, renew(ctx, store, h, h.TTL))
	trap.armed.Store(true)
	must(t, store.Release(ctx, h, 0))
	for info, err := range store.List(ctx, "", false) {
		t.Errorf("List after Release yields %v, %v", info, err)
	}
}

func TestDelayedAcquireDoesNotBlockLock(t *testing.T) {
	t.Parallel()
	trap, ctx := new(txnTrap), t.Context()
	client := newClient(t, start(t, 1), grpc.WithChainUnaryInterceptor(trap.intercept))
	store := newStore(t, client)
	trap.armed.Store(true)
	must(t, store.Release(ctx, orPanic(store.Acquire(ctx, newRequest("job"))), 0))
	waitFor(t, "the cancel marker", func() bool {
		return orPanic(client.Get(ctx, "holdfast/job\t", clientv3.WithPrefix())).Count > 0
	})
	orPanic(pb.NewKVClient(client.ActiveConnection()).Txn(ctx, trap.request))
	_, err := store.Acquire(ctx, newRequest("job"))
	must(t, err)
}

func TestRenewalNeverShortens(t *testing.T) {
	t.Parallel()
	c, trap, ctx := start(t, 1), new(txnTrap), t.Context()
	client := newClient(t, c, grpc.WithChainUnaryInterceptor(trap.intercept))
	store := newStore(t, client)
	checkLease := func(after string) clientv3.LeaseID {
		t.Helper()
		id := clientv3.LeaseID(orPanic(client.Get(ctx, "holdfast/job\n", clientv3.WithPrefix())).Kvs[0].Lease)
		if seconds := orPanic(client.TimeToLive(ctx, id)).TTL; seconds < 3000 {
			t.Errorf("after %s, the hold expires in %d s, want about an hour", after, seconds)
		}
		return id
	}
	h := orPanic(store.Acquire(ctx, newRequest("job")))
	trap.armed.Store(true)
	must(t, renew(ctx, store, h, h.TTL))
	must(t, renew(ctx, newStore(t, client), &driver.Hold{Request: h.Request}, time.Hour))
	orPanic(pb.NewKVClient(client.ActiveConnection()).Txn(ctx, trap.request))
	original := checkLease("a delayed renewal")

	must(t, renew(ctx, store, h, h.TTL))
	if checkLease("a shorter renewal") != original {
		t.Error("a shorter renewal replaced the lease")
	}
	must(t, c.Restart())
	must(t, renew(ctx, store, h, h.TTL))
	if checkLease("an election") == original {
		t.Error("the hold still depends on a lease from the previous term")
	}
}

// TestSnapshotRestore follows the procedure in docs/stores/etcd.md, and shows that a plain restore repeats tokens.
func TestSnapshotRestore(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, ctx := start(t, 1), t.Context()
	operator := newClient(t, c)
	store := newStore(t, operator)
	restored := orPanic(store.Acquire(ctx, newRequest("job")))
	snapshot, stream := filepath.Join(t.TempDir(), "snapshot.db"), orPanic(operator.SnapshotWithVersion(ctx)).Snapshot
	must(t, errors.Join(os.WriteFile(snapshot, orPanic(io.ReadAll(stream)), 0o600), stream.Close()))
	last := restored
	for range 5 {
		must(t, store.Release(ctx, last, 0))
		last = orPanic(store.Acquire(ctx, newRequest("job")))
	}

	tokenAfterRestore := func(args ...string) uint64 {
		must(t, c.Restore(snapshot, args...))
		orPanic(operator.Delete(ctx, "holdfast/", clientv3.WithPrefix()))
		for _, h := range []*driver.Hold{restored, last} {
			if err := renew(ctx, store, h, h.TTL); !errors.Is(err, driver.ErrLost) {
				t.Errorf("Renew after the restore = %v, want ErrLost", err)
			}
		}
		return orPanic(store.Acquire(ctx, newRequest("job"))).Token
	}
	if token := tokenAfterRestore(); token > last.Token {
		t.Errorf("token after a plain restore = %d, want at most %d", token, last.Token)
	}
	if token := tokenAfterRestore("--bump-revision=1000000000", "--mark-compacted"); token <= last.Token {
		t.Errorf("token after a restore with a revision bump = %d, want more than %d", token, last.Token)
	}
}

func TestFullDatabaseIsNotAnOutage(t *testing.T) {
	t.Parallel()
	c, ctx := start(t, 1), t.Context()
	operator := newClient(t, c)
	h := orPanic(newStore(t, operator).Acquire(ctx, newRequest("job")))
	orPanic(pb.NewMaintenanceClient(operator.ActiveConnection()).Alarm(ctx, &pb.AlarmRequest{
		Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE,
		MemberID: orPanic(operator.Get(ctx, "key")).Header.MemberId,
	}))
	store := open(t, c.URL(), nil).Store()
	_, err := store.Acquire(ctx, newRequest("other"))
	storetest.WantErrorText(t, err, driver.ErrRefused, "--auto-compaction-retention")
	storetest.WantRefusedCrowd(t, store, driver.ErrRefused)
	must(t, store.Release(ctx, h, 0))
}

func TestDiagnosisWarnsUntilFirstCompaction(t *testing.T) {
	t.Parallel()
	c, ctx := start(t, 1), t.Context()
	warnings := func(diagnose bool) []string {
		store := orPanic(etcdlock.OpenStore(callinfo.WithOpenOptions(ctx, callinfo.OpenOptions{Diagnose: diagnose}), c.URL()))
		defer store.Close()
		return store.Info().Warnings
	}
	if got := warnings(true); len(got) != 1 || !strings.Contains(got[0], "--auto-compaction-retention") {
		t.Errorf("the diagnosis of a new cluster has the warnings %q", got)
	}
	if got := warnings(false); len(got) > 0 {
		t.Errorf("an application gets the warnings %q", got)
	}
	operator := newClient(t, c)
	orPanic(operator.Compact(ctx, orPanic(operator.Put(ctx, "key", "value")).Header.Revision))
	if got := warnings(true); len(got) > 0 {
		t.Errorf("the diagnosis of a compacted cluster has the warnings %q", got)
	}
}

// A stallingConn stops sending for good at its first large write, like a link that large records have saturated.
type stallingConn struct {
	net.Conn
	stalled *atomic.Bool
	done    <-chan struct{}
}

func (c stallingConn) Write(p []byte) (int, error) {
	if len(p) > 16<<10 {
		c.stalled.Store(true)
		<-c.done
	}
	return c.Conn.Write(p)
}

func TestResultsDoNotDelayRenewals(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	var stalled atomic.Bool
	dial := func(dialCtx context.Context, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(dialCtx, "tcp", addr)
		return stallingConn{conn, &stalled, ctx.Done()}, err
	}
	var lockConn atomic.Pointer[grpc.ClientConn]
	spy := func(ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if txn, ok := request.(*pb.TxnRequest); ok && proto.Size(txn) < 1000 {
			lockConn.Store(conn)
		}
		return invoke(ctx, method, request, response, conn, opts...)
	}
	store := newStore(t, newClient(t, start(t, 1), grpc.WithContextDialer(dial), grpc.WithChainUnaryInterceptor(spy)))
	h := orPanic(store.Acquire(ctx, newRequest("job")))
	original := lockConn.Load()
	results := orPanic(once.ResultsOf(ctx, store))
	record := strings.Repeat("x", results.MaxValueSize())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for i := range 300 {
		wg.Go(func() { _, _ = results.CompareAndSwap(ctx, strconv.Itoa(i), "", record, time.Minute) })
	}
	waitFor(t, "a large write", stalled.Load)
	must(t, errors.Join(renew(ctx, store, h, h.TTL), store.Release(ctx, h, 0)))
	if lockConn.Load() != original {
		t.Error("the renewal had to wait for a new connection")
	}
}

// Each join gets no response, and so has to be canceled by a marker, which cannot be written either.
func TestUnansweredJoinsLeaveFewGoroutines(t *testing.T) {
	var silent atomic.Bool
	dropTxns := func(ctx context.Context, method string, request, response any,
		conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if _, ok := request.(*pb.TxnRequest); ok && silent.Load() {
			return status.Error(codes.Unavailable, "connection lost")
		}
		return invoke(ctx, method, request, response, conn, opts...)
	}
	store := newStore(t, newClient(t, start(t, 1), grpc.WithChainUnaryInterceptor(dropTxns)))
	orPanic(store.Acquire(t.Context(), newRequest("job")))
	silent.Store(true)
	before := runtime.NumGoroutine()
	var wg sync.WaitGroup
	for range 100 {
		wg.Go(func() {
			for range 3 {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				_, _ = store.Acquire(ctx, newRequest(driver.NewOwner()))
				cancel()
			}
		})
	}
	wg.Wait()
	waitFor(t, "the goroutines to exit", func() bool { return runtime.NumGoroutine() < before+20 })
}
