//go:build integration

package hazelcastlock

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/hazelcasttest"
)

func startCluster(tb testing.TB, sessionTTL time.Duration, jvmFlags ...string) hazelcasttest.Cluster {
	tb.Helper()
	c, err := hazelcasttest.Start(sessionTTL, jvmFlags...)
	storetest.Must(tb, err)
	tb.Cleanup(c.Close)
	// The first client creates the CP group, which is slow on a cold JVM.
	storetest.Must(tb, storetest.Retry(tb, func() error {
		s, err := OpenStore(tb.Context(), c.URL(0), sessionTTL)
		if err != nil {
			return err
		}
		return s.Close()
	}))
	return c
}

// needsLongSession reports whether a conformance case uses TTLs of up to 30 seconds. Many of the others wait for a
// session to expire, so they need a cluster with a short one.
func needsLongSession(name string) bool {
	group, test, _ := strings.Cut(name, "/")
	if group == "Latency" {
		return !strings.HasPrefix(test, "ValidFrom")
	}
	return group == "Load" || group == "Crowd" || test == "FailedAcquiresLeaveNothing"
}

func TestConformance(t *testing.T) {
	const ttl = 2 * time.Second
	c := startCluster(t, ttl)
	var locks *holdfast.Client
	storetest.Must(t, storetest.Retry(t, func() (err error) {
		locks, err = Open(t.Context(), c.URL(0), nil)
		return err
	}))
	if got := locks.TTL(); got != ttl {
		t.Errorf("the default TTL is %v, want the members' %v", got, ttl)
	}
	storetest.Must(t, locks.Close())
	if a, b := openStore(t, c.URL(0)).Info().ID, openStore(t, c.URL(1)).Info().ID; a == "" || a != b {
		t.Errorf("two members report the IDs %q and %q, want the cluster's", a, b)
	}
	drivertest.Run(t, drivertest.Server{
		URL: c.URL(0), TTL: ttl, Pause: c.Pause,
		Reroute:  drivertest.ReplaceAddrs(c.URL(0), c[0].Addr(), c[1].Addr(), c[2].Addr()),
		Include:  func(name string) bool { return !needsLongSession(name) },
		NewLogin: func() drivertest.Login { return newLogin(t, c[0].Addr()) },
	})
}

// newLogin rotates a client certificate, because only the Enterprise Edition has passwords.
func newLogin(t *testing.T, addr string) drivertest.Login {
	current, err := certtest.New(t.TempDir(), "server", "client")
	storetest.Must(t, err)
	next, err := certtest.New(t.TempDir(), "client")
	storetest.Must(t, err)
	nextProxy := proxyTLS(t, addr, current, next)
	relay := storetest.NewRelay(t, proxyTLS(t, addr, current, current))
	return drivertest.Login{
		URL: fmt.Sprintf("hazelcasts://%s/locks?ca=%s&cert=%s&key=%s",
			relay.Addr(), current.File("ca.crt"), current.File("client.crt"), current.File("client.key")),
		Rotate: func() {
			relay.SetTarget(nextProxy)
			relay.Disconnect()
		},
		Update: func() {
			for _, name := range []string{"client.crt", "client.key"} {
				if err := os.Rename(next.File(name), current.File(name)); err != nil {
					t.Error(err)
				}
			}
		},
	}
}

func TestOpenErrors(t *testing.T) {
	t.Parallel()
	c, err := hazelcasttest.StartWithoutCP()
	storetest.Must(t, err)
	t.Cleanup(c.Close)
	ca, err := certtest.New(t.TempDir(), "server")
	storetest.Must(t, err)
	tlsURL := "hazelcasts://" + proxyTLS(t, c[0].Addr(), ca, nil) + "/locks"
	for url, want := range map[string]string{
		"hazelcast://ann:secret@" + c[0].Addr(): `cluster name ("dev")`,
		c.URL(0):                                "cp-member-count",
		tlsURL + "?ca=" + ca.File("ca.crt"):     "cp-member-count",
		tlsURL + "?tls=skip-verify":             "cp-member-count",
	} {
		err := storetest.Retry(t, func() error {
			_, err := OpenStore(t.Context(), url, 0)
			return err
		})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("OpenStore(%q) = %v, want %q and no password", url, err, want)
		}
	}
	_, err = OpenStore(t.Context(), tlsURL, 0)
	if !errors.Is(err, driver.ErrDenied) || driver.IsTemporary(err) {
		t.Errorf("OpenStore with an untrusted server = %v, want a permanent %v", err, driver.ErrDenied)
	}
}

// proxyTLS terminates TLS in front of a member, because only the Enterprise Edition supports TLS itself. Unless
// clientCA is nil, it requires a client certificate.
func proxyTLS(t *testing.T, addr string, ca, clientCA *certtest.Authority) string {
	pair, err := tls.LoadX509KeyPair(ca.File("server.crt"), ca.File("server.key"))
	storetest.Must(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}}
	if clientCA != nil {
		pem, err := os.ReadFile(clientCA.File("ca.crt"))
		storetest.Must(t, err)
		config.ClientAuth = tls.RequireAndVerifyClientCert
		config.ClientCAs = x509.NewCertPool()
		config.ClientCAs.AppendCertsFromPEM(pem)
	}
	return storetest.NewTLSRelay(t, addr, config).Addr()
}
