//go:build integration

package hazelcastlock

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/storetest"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/testserver/hazelcasttest"
)

func startCluster(tb testing.TB, sessionTTL time.Duration, jvmFlags ...string) hazelcasttest.Cluster {
	tb.Helper()
	c, err := hazelcasttest.Start(sessionTTL, jvmFlags...)
	storetest.Check(tb, err)
	tb.Cleanup(c.Close)
	// The first client creates the CP group, which is slow on a cold JVM.
	storetest.Check(tb, storetest.Retry(func() error {
		s, err := OpenStore(tb.Context(), c.URL(0), sessionTTL)
		if err != nil {
			return err
		}
		return s.Close()
	}))
	return c
}

func TestConformance(t *testing.T) {
	const ttl = 2 * time.Second
	c := startCluster(t, ttl)
	drivertest.Run(t, drivertest.Server{URL: c.URL(0), TTL: ttl, Pause: c.Pause})
}

func TestOpenErrors(t *testing.T) {
	t.Parallel()
	c, err := hazelcasttest.StartWithoutCP()
	storetest.Check(t, err)
	t.Cleanup(c.Close)
	ca, err := certtest.New(t.TempDir(), "server")
	storetest.Check(t, err)
	tlsURL := "hazelcasts://" + proxyTLS(t, c[0].Addr(), ca) + "/locks"
	for url, want := range map[string]string{
		"hazelcast://ann:secret@" + c[0].Addr(): `cluster name ("dev")`,
		c.URL(0):                                "cp-member-count",
		tlsURL + "?ca=" + ca.File("ca.crt"):     "cp-member-count",
		tlsURL + "?tls=skip-verify":             "cp-member-count",
	} {
		err := storetest.Retry(func() error {
			_, err := OpenStore(t.Context(), url, 0)
			return err
		})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("OpenStore(%q) = %v, want %q and no password", url, err, want)
		}
	}
	if _, err := OpenStore(t.Context(), tlsURL, 0); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("OpenStore with an untrusted server = %v, want a certificate error", err)
	}
}

// proxyTLS terminates TLS in front of a member, because only the Enterprise Edition supports TLS itself.
func proxyTLS(t *testing.T, addr string, ca *certtest.Authority) string {
	pair, err := tls.LoadX509KeyPair(ca.File("server.crt"), ca.File("server.key"))
	if err != nil {
		t.Fatal(err)
	}
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			if out, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", addr); err == nil {
				go func() { _, _ = io.Copy(out, in); _ = out.Close() }()
				go func() { _, _ = io.Copy(in, out); _ = in.Close() }()
			}
		}
	}()
	return l.Addr().String()
}
