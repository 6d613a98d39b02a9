package memcachelock_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/memcachedtest"
	"github.com/holdfast-go/holdfast/store/memcachelock"
)

func TestMain(m *testing.M) {
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return memcachelock.OpenStore(context.Background(), url)
	})
}

func start(t *testing.T, args ...string) *memcachedtest.Server {
	t.Helper()
	s, err := memcachedtest.Start(args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Remove)
	return s
}

func TestSuite(t *testing.T) {
	s := start(t)
	drivertest.Run(t, drivertest.Server{URL: s.URL(), Pause: s.Pause})
}

func open(t *testing.T, url string) *holdfast.Client {
	t.Helper()
	c, err := memcachelock.Open(t.Context(), url, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// TestForgottenLock has a server forget a lock in the two ways that the documentation names. The next gets the name at
// once, and the holder learns it at his next renewal.
func TestForgottenLock(t *testing.T) {
	for name, forget := range map[string]func(*memcachedtest.Server) error{
		"restart": (*memcachedtest.Server).Restart,
		"full":    fill,
	} {
		t.Run(name, func(t *testing.T) {
			s := start(t, "-m", "2")
			a, b := open(t, s.URL()), open(t, s.URL())
			old, err := a.Acquire(t.Context(), "job")
			if err != nil {
				t.Fatal(err)
			}
			if err = forget(s); err != nil {
				t.Fatal(err)
			}
			next, err := b.Acquire(t.Context(), "job")
			if err != nil {
				t.Fatal(err)
			}
			if err = old.Renew(t.Context()); !errors.Is(err, holdfast.ErrLost) || old.Valid() {
				t.Errorf("renewal of a lock that the server forgot: %v", err)
			}
			if err = next.Release(); err != nil {
				t.Error(err)
			}
		})
	}
}

// fill writes items of many sizes, until there is no room for older ones.
func fill(s *memcachedtest.Server) error {
	conn, err := net.Dial("tcp", s.Addr())
	if err != nil {
		return err
	}
	defer conn.Close()
	w := bufio.NewWriter(conn)
	for i := range 150_000 {
		fmt.Fprintf(w, "set filler/%d 0 0 %d noreply\r\n%s\r\n", i, i%200, make([]byte, i%200))
	}
	fmt.Fprint(w, "version\r\n")
	if err = w.Flush(); err == nil {
		_, err = conn.Read(make([]byte, 1)) // the answer to the last
	}
	return err
}

func TestLookAndBreak(t *testing.T) {
	s := start(t)
	a, b := open(t, s.URL()), open(t, s.URL())
	lease, err := a.Acquire(t.Context(), "job", holdfast.Label("a b"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err = b.Acquire(t.Context(), "job", holdfast.Wait(0)); !strings.Contains(fmt.Sprint(err), "held by a b") {
		t.Error(err)
	}
	r, err := b.Inspect(t.Context(), "job")
	if err != nil || len(r.Holders) != 1 || r.Holders[0].Label != "a b" {
		t.Fatal(r, err)
	}
	if err = b.Break(t.Context(), "job", r.Holders[0].Owner); err != nil {
		t.Error(err)
	}
	if err = lease.Release(); !errors.Is(err, holdfast.ErrLost) {
		t.Error(err)
	}
	if r, err = b.Inspect(t.Context(), "job"); err != nil || r.Holders != nil {
		t.Error(r, err)
	}
	for _, err = range b.List(t.Context(), "") {
		if !errors.Is(err, holdfast.ErrUnsupported) {
			t.Error(err)
		}
	}
	if _, err = b.Acquire(t.Context(), "job", holdfast.Shared()); !errors.Is(err, holdfast.ErrUnsupported) {
		t.Error(err)
	}
}

func TestRefused(t *testing.T) {
	for url, want := range map[string]string{
		"memcached://user:p4ss@host/x?y=1": "a user or password is not supported; nothing may follow the host but " +
			"parameters; unknown parameter \"y\"",
		"memcached://a,b":         "several hosts",
		"memcached://127.0.0.1:1": "refused",
	} {
		_, err := memcachelock.Open(t.Context(), url, nil)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "p4ss") {
			t.Errorf("%s: %v, want %s", url, err, want)
		}
	}
}
