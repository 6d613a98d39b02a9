package etcdlock_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/testserver/etcdtest"
	"github.com/holdfast-go/holdfast/store/etcdlock"
)

func TestMain(m *testing.M) {
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return etcdlock.OpenStore(context.Background(), url)
	})
}

func start(t *testing.T, nodes int, args ...string) *etcdtest.Cluster {
	t.Helper()
	c, err := etcdtest.Start(nodes, args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Remove)
	return c
}

func open(t *testing.T, url string, o *holdfast.Options) *holdfast.Client {
	t.Helper()
	locks, err := etcdlock.Open(t.Context(), url, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = locks.Close() })
	return locks
}

// raw is what a person has who looks into the cluster by hand.
func raw(t *testing.T, c *etcdtest.Cluster) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{c.Nodes[0].Addr}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for begin := time.Now(); !ok(); driver.SleepJitter(t.Context(), 10*time.Millisecond) {
		if time.Since(begin) > time.Minute {
			t.Fatal("not in time: ", what)
		}
	}
}

func TestSuite(t *testing.T) {
	c := start(t, 1)
	drivertest.Run(t, drivertest.Server{
		URL: c.URL(),
		Pause: func() func() {
			_ = c.Nodes[0].Signal(syscall.SIGSTOP)
			return func() { _ = c.Nodes[0].Signal(syscall.SIGCONT) }
		},
		Restart: func() {
			if err := c.Restart(t.Context()); err != nil {
				t.Error(err)
			}
		},
	})
}

// One of three servers dies, and the leader stands still, while clients count under a lock.
func TestCluster(t *testing.T) {
	t.Parallel()
	c := start(t, 3)
	ctx, stop := context.WithCancel(t.Context())
	keeper := open(t, c.URL(), nil)
	kept := must(keeper.Acquire(ctx, "kept"))
	var count, done atomic.Int64
	var wg sync.WaitGroup
	for range 3 {
		locks := open(t, c.URL(), &holdfast.Options{TTL: 3 * time.Second})
		for range 4 {
			wg.Go(func() {
				for ctx.Err() == nil {
					lease, err := locks.Acquire(ctx, "count")
					if err != nil {
						continue
					}
					if n := count.Load(); lease.Valid() {
						runtime.Gosched()
						count.Store(n + 1)
						done.Add(1)
					}
					_ = lease.Release()
				}
			})
		}
	}
	goesOn := func(when string) {
		t.Helper()
		before := done.Load()
		until(t, "500 turns "+when, func() bool { return done.Load() > before+500 })
		until(t, "renewal "+when, func() bool {
			err := kept.Renew(ctx)
			if errors.Is(err, holdfast.ErrLost) {
				t.Fatal(when, err)
			}
			return err == nil
		})
	}
	goesOn("at first")
	c.Nodes[0].Kill()
	until(t, "a new client", func() bool { // when the others have a leader
		store, err := etcdlock.OpenStore(ctx, c.URL())
		return err == nil && store.Close() == nil
	})
	goesOn("with two servers")
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Nodes {
		if text, _ := n.Get("/metrics"); strings.Contains(text, "\netcd_server_is_leader 1") {
			_ = n.Signal(syscall.SIGSTOP)
			goesOn("while the leader stands still")
			_ = n.Signal(syscall.SIGCONT)
		}
	}
	goesOn("after that")
	stop()
	wg.Wait()
	if count.Load() != done.Load() {
		t.Errorf("%d of %d additions were lost", done.Load()-count.Load(), done.Load())
	}
}

// A person deletes keys and revokes leases. The next renewal tells holders, and who waits goes on.
func TestByHand(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	person, a, b := raw(t, c), open(t, c.URL(), nil), open(t, c.URL(), nil)
	for name, free := range map[string]func(*clientv3.GetResponse) error{
		"deleted": func(r *clientv3.GetResponse) error {
			_, err := person.Delete(t.Context(), string(r.Kvs[0].Key))
			return err
		},
		"revoked": func(r *clientv3.GetResponse) error {
			for _, kv := range slices.Backward(r.Kvs) { // the waiter's, then the holder's
				if _, err := person.Revoke(t.Context(), clientv3.LeaseID(kv.Lease)); err != nil {
					return err
				}
			}
			return nil
		},
	} {
		lease := must(a.Acquire(t.Context(), name))
		next := make(chan *holdfast.Lease)
		go func() { next <- must(b.Acquire(t.Context(), name)) }()
		var keys *clientv3.GetResponse
		until(t, "a waiter", func() bool {
			keys = must(person.Get(t.Context(), "holdfast/"+name+"\n", clientv3.WithPrefix(),
				clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)))
			return len(keys.Kvs) == 2
		})
		if err := free(keys); err != nil {
			t.Fatal(err)
		}
		if err := lease.Renew(t.Context()); !errors.Is(err, holdfast.ErrLost) {
			t.Errorf("renewal of a lock that was %s: %v", name, err)
		}
		if err := (<-next).Release(); err != nil {
			t.Error(err)
		}
	}
}

// A put that arrives after its release is on a lease that lives on.
func TestLatePut(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	person, locks := raw(t, c), open(t, c.URL(), nil)
	lease := must(locks.Acquire(t.Context(), "a"))
	kv := must(person.Get(t.Context(), "holdfast/a\n", clientv3.WithPrefix())).Kvs[0]
	must(person.Put(t.Context(), "holdfast/b\nlate", "1", clientv3.WithLease(clientv3.LeaseID(kv.Lease))))
	if _, err := locks.Acquire(t.Context(), "b", holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
		t.Fatal(err)
	}
	if err := lease.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	must(locks.Acquire(t.Context(), "b", holdfast.Wait(0)))
}

// The server remembers deleted keys until it compacts, and passes those of a name at each look.
func TestKeysAreUsedAgain(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	person, locks := raw(t, c), open(t, c.URL(), nil)
	const turns = 50
	for range turns {
		if err := must(locks.Acquire(t.Context(), "a")).Release(); err != nil {
			t.Fatal(err)
		}
	}
	keys, events := map[string]bool{}, 0
	for answer := range person.Watch(t.Context(), "holdfast/a\n", clientv3.WithPrefix(), clientv3.WithRev(1)) {
		for _, e := range answer.Events {
			keys[string(e.Kv.Key)] = true
			events++
		}
		if events == 2*turns {
			break
		}
	}
	if len(keys) != 1 {
		t.Errorf("%d locks of a name left %d keys", turns, len(keys))
	}
}

// Logins end after two seconds. Streams that began with one go on with the next.
func TestLogin(t *testing.T) {
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("of tokens"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := start(t, 1, "--bcrypt-cost=4", "--auth-token=jwt,sign-method=HS256,ttl=2s,priv-key="+secret)
	admin, ctx := raw(t, c), t.Context()
	for _, user := range []string{"root", "shop"} {
		must(admin.RoleAdd(ctx, user))
		must(admin.UserAdd(ctx, user, "p@ss"))
		must(admin.UserGrantRole(ctx, user, user))
	}
	must(admin.RoleGrantPermission(ctx, "shop", "holdfast/shop/",
		clientv3.GetPrefixRangeEnd("holdfast/shop/"), clientv3.PermissionType(clientv3.PermReadWrite)))
	must(admin.AuthEnable(ctx))

	for url, want := range map[string]string{
		c.URL(): "user name is empty",
		strings.Replace(c.URL(), "//", "//shop:wrong@", 1):  "authentication failed",
		strings.Replace(c.URL(), "//", "//shop:p%40ss@", 1): "keys that begin with holdfast/: etcdserver: permission denied",
	} {
		if _, err := etcdlock.OpenStore(ctx, url); err == nil || !strings.Contains(err.Error(), want) ||
			errors.Is(err, driver.ErrUnavailable) || strings.Contains(err.Error(), "p%40ss") {
			t.Errorf("%s: %v, want %s", url, err, want)
		}
	}

	url, o := strings.Replace(c.URL(), "//", "//shop:p%40ss@", 1), &holdfast.Options{Prefix: "shop/"}
	a, b := open(t, url, o), open(t, url, o)
	rights(t, c.Nodes[0].Addr)
	begin := time.Now()
	var leases []*holdfast.Lease
	var wg sync.WaitGroup
	for _, name := range []string{"first", "second"} {
		leases = append(leases, must(a.Acquire(ctx, name)))
		wg.Go(func() { must(b.Acquire(ctx, name)) })
		until(t, "a waiter, and the end of the login", func() bool {
			return len(must(b.Inspect(ctx, name)).Waiters) == 1 && time.Since(begin) > 3*time.Second
		})
	}
	begin = time.Now()
	for _, lease := range leases {
		if err := errors.Join(lease.Renew(ctx), lease.Release()); err != nil {
			t.Error(err)
		}
	}
	wg.Wait()
	if took := time.Since(begin); took > a.TTL()/4 {
		t.Errorf("the waiters took %v: they were not woken", took)
	}
}

// rights asks for many names together, of which the user may not have half.
func rights(t *testing.T, addr string) {
	t.Helper()
	client := must(clientv3.New(clientv3.Config{
		Endpoints: []string{addr}, Username: "shop", Password: "p@ss", Logger: zap.NewNop(),
	}))
	defer client.Close()
	locks := must(holdfast.New(etcdlock.New(client), nil))
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			if _, err := locks.Acquire(t.Context(), fmt.Sprint("shop/", i)); err != nil {
				t.Error(err)
			}
		})
		wg.Go(func() {
			_, err := locks.Acquire(t.Context(), fmt.Sprint("other/", i))
			if err == nil || !strings.Contains(err.Error(), "permission denied") {
				t.Errorf("a name without rights: %v", err)
			}
		})
	}
	wg.Wait()
	if err := locks.Close(); err != nil {
		t.Error(err)
	}
}

func TestTLS(t *testing.T) {
	t.Parallel()
	ca := must(certtest.New(t.TempDir(), "server", "client"))
	c := start(t, 1, "--cert-file="+ca.File("server.crt"), "--key-file="+ca.File("server.key"),
		"--trusted-ca-file="+ca.File("ca.crt"), "--client-cert-auth")
	url := "etcds://" + c.Nodes[0].Secure + "?ca=" + ca.File("ca.crt")
	locks := open(t, url+"&cert="+ca.File("client.crt")+"&key="+ca.File("client.key"), nil)
	must(locks.Acquire(t.Context(), "a"))
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := etcdlock.OpenStore(ctx, url); !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("without a certificate: %v", err)
	}
}

type oldServer struct{ pb.MaintenanceServer }

func (oldServer) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Version: "3.3.27"}, nil
}

func TestOldServer(t *testing.T) {
	l := must(new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	defer server.Stop()
	pb.RegisterMaintenanceServer(server, oldServer{})
	go func() { _ = server.Serve(l) }()
	_, err := etcdlock.OpenStore(t.Context(), "etcd://"+l.Addr().String())
	if !errors.Is(err, driver.ErrUnsupported) || !strings.Contains(err.Error(), "3.3.27 is too old") {
		t.Error(err)
	}
}

// The program's own client is as before when the locks are closed.
func TestOwnClient(t *testing.T) {
	client := raw(t, start(t, 1))
	must(client.Get(t.Context(), "a"))
	before := runtime.NumGoroutine()
	locks := must(holdfast.New(etcdlock.New(client), nil))
	must(locks.Acquire(t.Context(), "a"))
	_, err := locks.Acquire(t.Context(), "a", holdfast.Shared(), holdfast.Wait(50*time.Millisecond))
	if !errors.Is(err, holdfast.ErrHeld) {
		t.Error(err)
	}
	if err := locks.Close(); err != nil {
		t.Error(err)
	}
	until(t, "all goroutines are gone", func() bool { return runtime.NumGoroutine() <= before })
	if n := len(must(client.Leases(t.Context())).Leases); n > 0 {
		t.Errorf("%d leases are left", n)
	}
}

// The answer to an Adopt gets lost. The lock must be free again soon, though the client goes on.
func TestAdoptUnanswered(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	o := &holdfast.Options{TTL: 2 * time.Second}
	first := must(etcdlock.Open(t.Context(), c.URL(), o))
	handle := must(must(first.Acquire(t.Context(), "job")).Detach(t.Context()))
	_ = first.Close() // leaves the lock, as it has a handle

	var lose atomic.Bool
	client := must(clientv3.New(clientv3.Config{
		Endpoints: []string{c.Nodes[0].Addr}, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, in, out any,
			conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			err := invoke(ctx, method, in, out, conn, opts...)
			if strings.HasSuffix(method, "/Txn") && lose.Swap(false) {
				return status.Error(codes.Unavailable, "the connection broke")
			}
			return err
		})},
	}))
	defer func() { _ = client.Close() }()
	second := must(holdfast.New(etcdlock.New(client), o))
	defer func() { _ = second.Close() }()
	must(second.Acquire(t.Context(), "other")) // so it renews
	lose.Store(true)
	if _, err := second.Adopt(t.Context(), handle); !errors.Is(err, holdfast.ErrUnavailable) {
		t.Fatalf("Adopt without an answer: %v", err)
	}
	if _, err := open(t, c.URL(), o).Acquire(t.Context(), "job", holdfast.Wait(30*time.Second)); err != nil {
		t.Error(err)
	}
}
