//go:build integration

package zklock

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/testserver/zktest"
)

// TestStandalone runs the tests that can share a single server.
func TestStandalone(t *testing.T) {
	ca, err := certtest.New(t.TempDir(), "server", "client")
	check(t, err)
	s, err := zktest.New()
	check(t, err)
	t.Cleanup(s.Close)
	tlsPort := testserver.FreePort()
	s.Config = []string{
		"minSessionTimeout=2000", fmt.Sprintf("secureClientPort=%d", tlsPort), "secureClientPortAddress=127.0.0.1",
		"serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
		"ssl.keyStore.location=" + writeKeyStore(t, ca, "server"), "ssl.keyStore.type=PEM",
		"ssl.trustStore.location=" + ca.File("ca.crt"), "ssl.trustStore.type=PEM",
	}
	check(t, s.Start())
	for name, test := range map[string]func(*testing.T, *zktest.Server){
		"Authentication":       testAuthentication,
		"OpenErrors":           testOpenErrors,
		"FailedRelease":        testFailedRelease,
		"LostCreateReply":      testLostCreateReply,
		"AllRepliesLost":       testAllRepliesLost,
		"SameOwnerOtherClient": testSameOwnerOtherClient,
		"SequenceExhausted":    testSequenceExhausted,
		"TLS":                  func(t *testing.T, _ *zktest.Server) { testTLS(t, testserver.Addr(tlsPort), ca) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, s)
		})
	}
}

func testAuthentication(t *testing.T, s *zktest.Server) {
	file := filepath.Join(t.TempDir(), "password")
	check(t, os.WriteFile(file, []byte("p:w\n"), 0o600))
	acquire(t, openStore(t, "zk://ann:p%3Aw@"+s.Addr()+"/apps/ann"), waitRequest(t, "job"))
	r := waitRequest(t, "job")
	r.Wait = false
	_, err := openStore(t, "zk://ann@"+s.Addr()+"/apps/ann?password_file="+file).Acquire(t.Context(), r)
	wantError(t, "Acquire as the same user", err, driver.ErrHeld)

	for _, url := range []string{"zk://%s/apps/ann", "zk://ann:wrong@%s/apps/ann", "zk://%s/apps/missing"} {
		_, err := OpenStore(t.Context(), fmt.Sprintf(url, s.Addr()), 0)
		if err == nil || !strings.Contains(err.Error(), "permission") {
			t.Errorf("OpenStore(%q) = %v, want a permission error", url, err)
		}
	}
}

func testOpenErrors(t *testing.T, s *zktest.Server) {
	for _, test := range []struct {
		url  string
		ttl  time.Duration
		want string
	}{
		{s.URL(), time.Hour, "at most 1m30s"},
		{s.URL(), time.Second, "at least 1.5s"},
		{"zk://" + s.Addr() + ",127.0.0.1:1", 0, "standalone"},
	} {
		err := retry(func() error {
			_, err := OpenStore(t.Context(), test.url, test.ttl)
			return err
		})
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("OpenStore(%q, %v) = %v, want ErrInvalid with %q", test.url, test.ttl, err, test.want)
		}
	}
}

// A lock whose release failed is freed without a retry, and the session's other locks survive.
func testFailedRelease(t *testing.T, s *zktest.Server) {
	relay := newRelay(t, s.Addr())
	a := openStore(t, "zk://"+relay.Addr())
	released, kept := acquire(t, a, waitRequest(t, "released")), acquire(t, a, waitRequest(t, "kept"))
	relay.SetTarget("127.0.0.1:1")
	relay.Disconnect()
	wantError(t, "Release", a.Release(t.Context(), released, 0), driver.ErrUnavailable)
	relay.SetTarget(s.Addr())

	acquire(t, openStore(t, s.URL()), waitRequest(t, "released"))
	check(t, renew(t, a, kept))
}

// A node is deleted even if the client never learned its name.
func testLostCreateReply(t *testing.T, s *zktest.Server) {
	relay := newRelay(t, s.Addr())
	a, b := openStore(t, "zk://"+relay.Addr()), openStore(t, s.URL())
	first, r := acquire(t, b, waitRequest(t, "job")), waitRequest(t, "job")
	relay.SetLatency(time.Second)
	_, err := a.Acquire(shortContext(t), r)
	wantError(t, "Acquire", err, driver.ErrUnavailable)
	awaitWaiter(t, b, r.Name)
	relay.SetTarget("127.0.0.1:1")
	relay.Disconnect()
	wantError(t, "Release", a.Release(t.Context(), &driver.Hold{Request: *r}, 0), driver.ErrUnavailable)
	relay.SetLatency(0)
	relay.SetTarget(s.Addr())

	check(t, b.Release(t.Context(), first, 0))
	acquire(t, b, waitRequest(t, "job"))
}

func awaitWaiter(t *testing.T, s driver.Store, name string) {
	t.Helper()
	check(t, testserver.WaitFor("the waiter is queued", func() (queued bool) {
		for lock := range s.List(t.Context(), name, true) {
			queued = len(lock.Waiters) > 0
		}
		return queued
	}))
}

// Attempts to reconnect must not keep a session alive when they reach the server but get no reply in time.
func testAllRepliesLost(t *testing.T, s *zktest.Server) {
	relay := newRelay(t, s.Addr())
	r := waitRequest(t, "job")
	r.TTL = 3 * time.Second
	var a driver.Store
	check(t, retry(func() (err error) {
		a, err = OpenStore(t.Context(), "zk://"+relay.Addr()+"?connect_timeout=1s", r.TTL)
		return err
	}))
	defer a.Close()
	acquire(t, a, r)
	relay.SetLatency(700 * time.Millisecond)
	relay.Disconnect()
	acquire(t, openStore(t, s.URL()), waitRequest(t, "job"))
}

// Two daemons use the same owner when a caller retries a request. The second must not displace the first.
func testSameOwnerOtherClient(t *testing.T, s *zktest.Server) {
	a, r := openStore(t, s.URL()), waitRequest(t, "job")
	r.Wait = false
	h := acquire(t, a, r)
	_, err := openStore(t, s.URL()).Acquire(t.Context(), r)
	wantError(t, "Acquire by the second client", err, driver.ErrHeld)
	check(t, renew(t, a, h))
}

func testSequenceExhausted(t *testing.T, s *zktest.Server) {
	a, r := openStore(t, s.URL()), waitRequest(t, "job")
	a.(*Store).maxSequence = 0
	first := acquire(t, a, r)
	second := waitRequest(t, "job")
	_, err := a.Acquire(t.Context(), second)
	wantError(t, "Acquire while the queue drains", err, driver.ErrUnavailable)
	check(t, a.Release(t.Context(), first, 0))

	// The same owner now gets the same sequence number again.
	next := acquire(t, a, r)
	wantError(t, "duplicate Release", a.Release(t.Context(), first, 0), driver.ErrLost)
	check(t, renew(t, a, next))
}

func testTLS(t *testing.T, addr string, ca *certtest.Authority) {
	trust, identity := "ca="+ca.File("ca.crt"), "&cert="+ca.File("client.crt")+"&key="+ca.File("client.key")
	for _, params := range []string{trust, trust + "&tls=verify-ca", "tls=skip-verify"} {
		s := openStore(t, "zks://"+addr+"?"+params+identity)
		check(t, s.Release(t.Context(), acquire(t, s, waitRequest(t, "job")), 0))
	}
	_, err := OpenStore(t.Context(), "zookeepers://"+addr+"?"+trust, 0)
	wantError(t, "OpenStore without a client certificate", err, driver.ErrUnavailable)
	_, err = OpenStore(t.Context(), "zk://"+addr+"?tls=true"+identity, 0)
	wantError(t, "OpenStore with an untrusted server", err, driver.ErrUnavailable)
}

// writeKeyStore writes a certificate and its PKCS #8 key to one PEM file, as ZooKeeper expects, and returns its path.
func writeKeyStore(t *testing.T, ca *certtest.Authority, name string) string {
	t.Helper()
	text, err := os.ReadFile(ca.File(name + ".key"))
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(text)
	key, err := x509.ParseECPrivateKey(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := os.ReadFile(ca.File(name + ".crt"))
	file := ca.File(name + ".pem")
	text = append(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), cert...)
	if err = errors.Join(err, os.WriteFile(file, text, 0o600)); err != nil {
		t.Fatal(err)
	}
	return file
}

func BenchmarkAcquireRelease(b *testing.B) {
	server, err := zktest.Start()
	check(b, err)
	b.Cleanup(server.Close)
	s := openStore(b, server.URL())
	for b.Loop() {
		check(b, s.Release(b.Context(), acquire(b, s, waitRequest(b, "job")), 0))
	}
}
