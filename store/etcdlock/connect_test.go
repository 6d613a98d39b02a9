//go:build integration

package etcdlock_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/etcdlock"
)

func TestUnixSocket(t *testing.T) {
	t.Parallel()
	socket := start(t, 1).Nodes[0].Socket()
	must(t, orPanic(open(t, "etcd+unix://"+socket, nil).Acquire(t.Context(), "job")).Release())
	if _, err := etcdlock.OpenStore(t.Context(), "etcd+unix://"+socket+"?tls=skip-verify&dial-timeout=2s"); err == nil {
		t.Error("connected to a plaintext socket although the URL requires TLS")
	}
}

// Each new store dials while the application replaces the endpoints. This test relies on the race detector.
func TestEndpointsChangeWhileStoreDials(t *testing.T) {
	t.Parallel()
	node := start(t, 1).Nodes[0]
	client := orPanic(clientv3.New(clientv3.Config{
		Endpoints: []string{node.Addr()}, AutoSyncInterval: 5 * time.Millisecond, Logger: zap.NewNop(),
	}))
	t.Cleanup(func() { _ = client.Close() })
	// The client builds its resolver on first use, which races with SetEndpoints even without a store.
	orPanic(client.MemberList(t.Context()))
	for range 50 {
		store := etcdlock.New(client)
		var wg sync.WaitGroup
		wg.Go(func() {
			// Each call also makes gRPC add or remove a subchannel of the application's connection.
			client.SetEndpoints(node.Addr(), "unix://"+node.Socket())
			client.SetEndpoints(node.Addr())
		})
		for _, err := range store.List(t.Context(), "", false) {
			t.Errorf("List: %v", err)
		}
		wg.Wait()
		must(t, store.Close())
	}
}

func TestTLS(t *testing.T) {
	t.Parallel()
	ca := orPanic(certtest.New(t.TempDir(), "server", "client"))
	addr := start(t, 1, "--cert-file="+ca.File("server.crt"), "--key-file="+ca.File("server.key"),
		"--trusted-ca-file="+ca.File("ca.crt"), "--client-cert-auth").Nodes[0].TLSAddr
	identity, trust := "?cert="+ca.File("client.crt")+"&key="+ca.File("client.key"), "&cacert="+ca.File("ca.crt")
	wrongHost := "etcds://" + strings.Replace(addr, "127.0.0.1", "localhost", 1) + identity
	for _, url := range []string{
		"etcd://https://" + addr + identity + trust,
		wrongHost + trust + "&tls=verify-ca",
		wrongHost + "&insecure-skip-tls-verify=true",
	} {
		must(t, orPanic(open(t, url, nil).Acquire(t.Context(), "job")).Release())
	}
	for url, want := range map[string]string{
		wrongHost + trust:               "tls=verify-ca",
		wrongHost + "&tls=verify-ca":    "ca=FILE",
		"etcds://app:secret@" + addr:    "ca=FILE",
		"etcds://" + addr + "?" + trust: "certificate", // of the client
	} {
		_, err := etcdlock.OpenStore(t.Context(), url)
		if !strings.Contains(fmt.Sprint(err), want) || !isPermanentDenial(err) {
			t.Errorf("OpenStore(%q) = %v, want a permanent ErrDenied with %q", url, err, want)
		}
	}
}

func isPermanentDenial(err error) bool {
	return errors.Is(err, driver.ErrDenied) && !errors.Is(err, driver.ErrUnavailable)
}

func TestSilentMemberDoesNotHideUntrustedCertificate(t *testing.T) {
	t.Parallel()
	ca := orPanic(certtest.New(t.TempDir(), "server"))
	addr := start(t, 1, "--cert-file="+ca.File("server.crt"), "--key-file="+ca.File("server.key")).Nodes[0].TLSAddr
	silent := storetest.NewRelay(t, addr)
	defer silent.Freeze()()
	for _, login := range []string{"", "app:secret@"} {
		if _, err := etcdlock.OpenStore(t.Context(), "etcds://"+login+silent.Addr()+","+addr); !isPermanentDenial(err) {
			t.Errorf("OpenStore as %q = %v, want a permanent ErrDenied", login, err)
		}
	}
}

// The client's certificate is replaced by one that the server does not trust, and later by a good one.
func TestWaiterSurvivesCertificateRotation(t *testing.T) {
	t.Parallel()
	ca, other := orPanic(certtest.New(t.TempDir(), "server", "client")), orPanic(certtest.New(t.TempDir(), "client"))
	c := start(t, 1, "--cert-file="+ca.File("server.crt"), "--key-file="+ca.File("server.key"),
		"--trusted-ca-file="+ca.File("ca.crt"), "--client-cert-auth")
	dir := t.TempDir()
	install := func(from *certtest.Authority) {
		for _, file := range []string{"client.crt", "client.key"} {
			must(t, os.WriteFile(filepath.Join(dir, file), orPanic(os.ReadFile(from.File(file))), 0o600))
		}
	}
	install(ca)
	relay := storetest.NewRelay(t, c.Nodes[0].TLSAddr)
	url := fmt.Sprintf("etcds://%s?ca=%s&cert=%s/client.crt&key=%[3]s/client.key", relay.Addr(), ca.File("ca.crt"), dir)
	locks := open(t, url, nil)
	lease := orPanic(open(t, c.URL(), nil).Acquire(t.Context(), "job"))
	waiter := startWaiter(t, locks, "job")

	install(other)
	relay.Disconnect()
	waitFor(t, "a denial", func() bool {
		_, err := locks.Inspect(t.Context(), "job")
		return errors.Is(err, driver.ErrDenied) && errors.Is(err, driver.ErrUnavailable)
	})
	storetest.WantRefusedCrowd(t, locks.Store(), driver.ErrDenied)
	must(t, lease.Release())
	install(ca)
	must(t, <-waiter)
}

// Only the connection for requests is tested by health checks, so a login must not depend on the other one.
//
// The test is not parallel, because the failover and the login must fit into one request's timeout.
func TestLoginSurvivesDeadConnection(t *testing.T) {
	t.Setenv("HOLDFAST_PREFIX", "shop/") // the user may write nowhere else, so Open must check this prefix
	relay := storetest.NewRelay(t, startWithAuth(t))
	locks := open(t, "etcd://shop:p%40ss@"+relay.Addr(), nil)
	lease, loggedIn := orPanic(locks.Acquire(t.Context(), "job")), time.Now()
	relay.Blackhole()
	waitFor(t, "the token to expire", func() bool { return time.Since(loggedIn) > 3*time.Second })
	must(t, lease.Renew(t.Context()))
}

// The application's connection may be dead too, or be waiting for up to two minutes to reconnect after an outage.
func TestLoginDoesNotUseApplicationsConnection(t *testing.T) {
	t.Parallel()
	client := orPanic(clientv3.New(clientv3.Config{
		Endpoints: []string{startWithAuth(t)}, Username: "shop", Password: "p@ss", Logger: zap.NewNop(),
	}))
	loggedIn := time.Now()
	t.Cleanup(func() { _ = client.Close() })
	must(t, client.ActiveConnection().Close())
	waitFor(t, "the token to expire", func() bool { return time.Since(loggedIn) > 3*time.Second })
	_, err := newStore(t, client).Acquire(t.Context(), newRequest("shop/job"))
	must(t, err)
}

// startWithAuth starts a server on which the user shop, with the password p@ss, may use locks that begin with "shop/",
// and keys that begin with one of keyPrefixes. Auth tokens expire after two seconds.
func startWithAuth(t *testing.T, keyPrefixes ...string) (addr string) {
	t.Helper()
	signingKey := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(signingKey, []byte(rand.Text()), 0o600))
	c := start(t, 1, "--bcrypt-cost=4", "--auth-token=jwt,sign-method=HS256,ttl=2s,priv-key="+signingKey)
	admin, ctx := newClient(t, c), t.Context()
	for _, user := range []string{"root", "shop"} {
		orPanic(admin.RoleAdd(ctx, user))
		orPanic(admin.UserAdd(ctx, user, "p@ss"))
		orPanic(admin.UserGrantRole(ctx, user, user))
	}
	for _, prefix := range append(keyPrefixes, "holdfast/shop/") {
		orPanic(admin.RoleGrantPermission(ctx, "shop", prefix,
			clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite)))
	}
	orPanic(admin.AuthEnable(ctx))
	return c.Nodes[0].Addr()
}

func TestOpenChecksCredentials(t *testing.T) {
	t.Parallel()
	addr := startWithAuth(t)
	for login, want := range map[string]string{
		"":             "user name is empty",
		"shop:wrong@":  "authentication failed",
		"shop:p%40ss@": "keys that begin with holdfast/: access denied",
	} {
		_, err := etcdlock.OpenStore(t.Context(), "etcd://"+login+addr)
		if !strings.Contains(fmt.Sprint(err), want) || !isPermanentDenial(err) {
			t.Errorf("OpenStore as %q = %v, want a permanent error with %q", login, err, want)
		}
	}
}

func TestDocumentedPermissionsAreEnough(t *testing.T) {
	t.Parallel()
	page := string(orPanic(os.ReadFile("../../docs/stores/etcd.md")))
	command := regexp.MustCompile(`grant-permission locker --prefix=true readwrite (\S+)`)
	var prefixes []string
	for _, match := range command.FindAllStringSubmatch(page, -1) {
		prefixes = append(prefixes, match[1])
	}

	url, ctx := "etcd://shop:p%40ss@"+startWithAuth(t, prefixes...), t.Context()
	a, b := open(t, url, nil), open(t, url, nil)
	lease := orPanic(a.Acquire(ctx, "job"))
	waiter := startWaiter(t, b, "job")
	must(t, errors.Join(lease.Renew(ctx), lease.Release(), <-waiter))
	orPanic(orPanic(once.ResultsOf(ctx, a.Store())).CompareAndSwap(ctx, "key", "", "value", time.Hour))
	if info := a.Info(); info.Class != driver.ClassConsensus || len(info.Warnings) > 0 {
		t.Errorf("class %s with the warnings %q, want consensus and none", info.Class, info.Warnings)
	}
}

// The second watch starts on a stream whose auth token has expired.
func TestAuthTokenExpiry(t *testing.T) {
	t.Parallel()
	url, ctx := "etcd://shop:p%40ss@"+startWithAuth(t), t.Context()
	a, b := open(t, url, &holdfast.Options{Prefix: "shop/"}), open(t, url, &holdfast.Options{Prefix: "shop/"})
	first, second := orPanic(a.Acquire(ctx, "first")), orPanic(a.Acquire(ctx, "second"))
	firstWaiter, loggedIn := startWaiter(t, b, "first"), time.Now()
	waitFor(t, "the token to expire", func() bool { return time.Since(loggedIn) > 3*time.Second })
	secondWaiter, queued := startWaiter(t, b, "second"), time.Now()
	must(t, errors.Join(first.Renew(ctx), first.Release(), second.Release(), <-firstWaiter, <-secondWaiter))
	if elapsed := time.Since(queued); elapsed > b.TTL()/4 {
		t.Errorf("the waiters took %v, so they were not woken by their watches", elapsed)
	}
}

func TestPermissionErrorSparesRestOfBatch(t *testing.T) {
	t.Parallel()
	store := open(t, "etcd://shop:p%40ss@"+startWithAuth(t), &holdfast.Options{Prefix: "shop/"}).Store()
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			if _, err := store.Acquire(t.Context(), newRequest(fmt.Sprint("shop/", i))); err != nil {
				t.Error(err)
			}
		})
		wg.Go(func() {
			_, err := store.Acquire(t.Context(), newRequest(fmt.Sprint("other/", i)))
			if !strings.Contains(fmt.Sprint(err), "permission denied") {
				t.Errorf("Acquire outside the permitted prefix = %v", err)
			}
		})
	}
	wg.Wait()
}
