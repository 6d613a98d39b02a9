//go:build integration

package main

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
	"github.com/holdfast-go/holdfast/store/anystore"
	"github.com/holdfast-go/holdfast/store/fallback"
)

// testClientCertificates is the part of TestErrorPolicy that tells a bad client certificate from a bad network. In
// TLS 1.3 they look alike, because the server checks the certificate after the client has finished its handshake.
func testClientCertificates(e *env, urls *policyURLs, ca *certtest.Authority) {
	if urls.addrs == nil {
		return
	}
	with := func(name string) string { return strings.ReplaceAll(urls.valid, ca.File("client"), ca.File(name)) }
	expired := e.start("run", "--store", with("expired"), "--fail-open", "job", "--", "true")
	superseded := e.start("run", "--store", with("superseded"), "--fail-open", "job", "--", "true")
	// In a crowd, some clients are so slow that the server has reset the connection before their first request.
	inCrowd(12, func() {
		if _, err := anystore.OpenStore(e.Context(), with("expired"), 0); !errors.Is(err, driver.ErrDenied) {
			e.Errorf("OpenStore with an expired certificate = %v, want a denial", err)
		}
	})
	expired.wantExit(69, "access denied")
	superseded.wantExit(69, "access denied")
	if urls.discoversServers || urls.validError != "" {
		return
	}

	cases := map[string]func(*relayedClient){
		"dropped handshake":      testDroppedHandshake,
		"server down":            testServerDown,
		"expired certificate":    testSpoiledFiles("expired.crt", "expired.key"),
		"superseded certificate": testSpoiledFiles("superseded.crt", "superseded.key"),
		"mismatched key":         testSpoiledFiles("client.crt", "server.key"),
		"missing key":            testSpoiledFiles("client.crt", ""),
	}
	if urls.briefIdleParam != "" {
		cases["expired certificate after idling"] = func(c *relayedClient) {
			store := c.open(urls.briefIdleParam)
			c.install("expired.crt", "expired.key")
			testserver.Sleep(200 * time.Millisecond) // any call would keep a connection in use
			c.wantRefusals(store)
		}
		cases["expired certificate with a fallback"] = testFallbackAfterExpiry // only MongoDB's verdict takes seconds
	}
	var running sync.WaitGroup
	for name, test := range cases {
		running.Go(func() {
			e.Run(name, func(t *testing.T) { test(newRelayedClient(&env{t, e.store, e.dir}, urls, ca)) })
		})
	}
	running.Wait()
}

func testDroppedHandshake(c *relayedClient) {
	c.dropOneHandshake()
	c.start("run", "--store", c.url, "--wait", "40s", "job", "--", "true").wantExit(0)
	c.wantDropped()

	store := c.open("")
	c.dropOneHandshake()
	c.disconnect()
	c.awaitGrant(store)
	c.wantDropped()
}

func testServerDown(c *relayedClient) {
	store := c.open("")
	for _, relay := range c.relays {
		relay.Refuse()
	}
	storetest.WaitFor(c.T, "an outage", func() bool { return driver.IsOutage(c.tryLock(store)) })
}

// testSpoiledFiles returns a test in which a running client has to reconnect with the given files.
func testSpoiledFiles(cert, key string) func(*relayedClient) {
	return func(c *relayedClient) {
		store := c.open("")
		c.install(cert, key)
		c.disconnect()
		c.wantRefusals(store)
		c.install("client.crt", "client.key")
		c.awaitGrant(store)
	}
}

// The calls are the first to find their connections closed, so the client knows of no rejection yet.
func testFallbackAfterExpiry(c *relayedClient) {
	store := fallback.New(c.open(""), fallback.None)
	c.Cleanup(func() { _ = store.Close() })
	var expired atomic.Bool
	time.AfterFunc(time.Second, func() {
		c.install("expired.crt", "expired.key")
		c.disconnect()
		expired.Store(true)
	})
	inCrowd(4, func() {
		for last := false; !last; {
			last = expired.Load()
			h, err := store.Acquire(c.Context(), storetest.Request(driver.NewOwner(), driver.DefaultTTL))
			if err == nil && h.Class == fallback.Unlocked {
				c.Error("the fallback has granted a lock")
			}
		}
	})
}

// A relayedClient has its own copy of a certificate, and reaches its servers through relays.
type relayedClient struct {
	*env
	ca                *certtest.Authority
	url               string
	certFile, keyFile string
	relays            []*testserver.Relay
	dropper           handshakeDropper
}

func newRelayedClient(e *env, urls *policyURLs, ca *certtest.Authority) *relayedClient {
	dir := e.TempDir()
	c := &relayedClient{env: e, ca: ca, certFile: filepath.Join(dir, "tls.crt"), keyFile: filepath.Join(dir, "tls.key")}
	c.install("client.crt", "client.key")
	replacements := []string{ca.File("client.crt"), c.certFile, ca.File("client.key"), c.keyFile}
	for _, addr := range urls.addrs {
		relay := storetest.NewRelay(e.T, addr)
		relay.SetTap(func() io.Writer { return &c.dropper })
		c.relays = append(c.relays, relay)
		replacements = append(replacements, addr, relay.Addr())
	}
	c.url = strings.NewReplacer(replacements...).Replace(urls.valid)
	return c
}

// install replaces the client's certificate and key with two of the authority's files. An empty name removes one.
func (c *relayedClient) install(cert, key string) {
	for target, name := range map[string]string{c.certFile: cert, c.keyFile: key} {
		if name == "" {
			must(c.T, os.Remove(target))
		} else {
			must(c.T, os.WriteFile(target, readFile(c.env, c.ca.File(name)), 0o600))
		}
	}
}

// open returns a store that has granted a lock. Its URL ends in params.
func (c *relayedClient) open(params string) (store driver.Store) {
	c.Helper()
	must(c.T, storetest.Retry(c.T, func() (err error) {
		store, err = anystore.OpenStore(c.Context(), c.url+params, 0)
		return err
	}))
	c.Cleanup(func() { _ = store.Close() })
	c.awaitGrant(store)
	return store
}

func (c *relayedClient) disconnect() {
	for _, relay := range c.relays {
		relay.Disconnect()
	}
}

func (c *relayedClient) dropOneHandshake() { c.dropper.armed.Store(true) }

func (c *relayedClient) wantDropped() {
	c.Helper()
	if c.dropper.armed.Load() {
		c.Error("no handshake was dropped")
	}
}

// tryLock makes one attempt to take a new lock, with the timeout that a client would give it.
func (c *relayedClient) tryLock(store driver.Store) error {
	ctx, cancel := netcall.WithRequestTimeout(c.Context())
	defer cancel()
	h, err := store.Acquire(ctx, storetest.Request(driver.NewOwner(), driver.DefaultTTL))
	if err == nil {
		_ = store.Release(ctx, h, 0)
	}
	return err
}

func (c *relayedClient) awaitGrant(store driver.Store) {
	c.Helper()
	must(c.T, storetest.Retry(c.T, func() error { return c.tryLock(store) }))
}

// wantRefusals checks that calls are refused, once the client has noticed that its old connections are closed.
func (c *relayedClient) wantRefusals(store driver.Store) {
	c.Helper()
	var err error
	timeout := testserver.WaitFor("a refusal", func() bool {
		err = c.tryLock(store)
		return errors.Is(err, driver.ErrRefused)
	})
	if timeout != nil {
		c.Fatalf("Acquire = %v, want a refusal", err)
	}
	inCrowd(4, func() {
		if err := c.tryLock(store); !errors.Is(err, driver.ErrRefused) {
			c.Errorf("Acquire in a crowd = %v, want a refusal", err)
		}
	})
}

// inCrowd calls f n times at once.
func inCrowd(n int, f func()) {
	var crowd sync.WaitGroup
	for range n {
		crowd.Go(f)
	}
	crowd.Wait()
}

// A handshakeDropper is a relay's tap. Once armed, it closes the next connection on which a client sends the last part
// of its TLS handshake, which is when a server would reject the certificate.
type handshakeDropper struct{ armed atomic.Bool }

func (d *handshakeDropper) Write(p []byte) (int, error) {
	const changeCipherSpec = "\x14\x03\x03\x00\x01\x01"
	if bytes.Contains(p, []byte(changeCipherSpec)) && d.armed.Swap(false) {
		return 0, io.ErrClosedPipe
	}
	return len(p), nil
}
