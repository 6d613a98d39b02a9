package redislock_test

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/redislock"
)

// independent starts servers that know nothing of each other.
func independent(t *testing.T, n int) (servers []*redistest.Server, url string) {
	var hosts []string
	for range n {
		s := started[*redistest.Server](t)(redistest.Start("--appendonly", "yes"))
		servers, hosts = append(servers, s), append(hosts, s.Addr())
	}
	return servers, "redlock://" + strings.Join(hosts, ",")
}

func TestSuiteRedlock(t *testing.T) {
	for _, n := range []int{3, 5} {
		servers, url := independent(t, n)
		servers[0].Signal(syscall.SIGSTOP) // all of it with one that does not answer
		drivertest.Run(t, drivertest.Server{URL: url, Pause: func() func() {
			for _, s := range servers[1:] {
				s.Signal(syscall.SIGSTOP)
			}
			return func() {
				for _, s := range servers[1:] {
					s.Signal(syscall.SIGCONT)
				}
			}
		}})
	}
}

// A lock lives while a majority keeps it, and takes its place again on a member that comes back.
func TestRedlockLosesMembers(t *testing.T) {
	servers, url := independent(t, 3)
	open := func() *holdfast.Client {
		c, err := redislock.Open(t.Context(), url, &holdfast.Options{TTL: 3 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	a, b := open(), open()
	lease, err := a.Acquire(t.Context(), "job")
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range servers { // one after the other, each without its data
		s.Kill()
		if err := lease.Renew(t.Context()); err != nil {
			t.Fatalf("with one of three servers dead: %v", err)
		}
		if _, err := b.Acquire(t.Context(), "job", holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
			t.Fatalf("another client: %v, want %v", err, holdfast.ErrHeld)
		}
		late := open()
		if err := late.Do(t.Context(), "other", func(context.Context) error { return nil }); err != nil {
			t.Errorf("a client that came meanwhile: %v", err)
		}
		if err := s.Restart(); err != nil {
			t.Fatal(err)
		}
		for deadline := time.Now().Add(time.Minute); ; { // until it has its part again
			one, err := redislock.Open(t.Context(), s.URL(), nil)
			if err != nil {
				t.Fatal(err)
			}
			r, err := one.Inspect(t.Context(), "job")
			one.Close()
			if err == nil && len(r.Holders) == 1 {
				break
			}
			if err := lease.Renew(t.Context()); err != nil || time.Now().After(deadline) {
				t.Fatalf("renewal %v; the server has %+v, %v", err, r, err)
			}
		}
	}
	if err := lease.Release(); err != nil {
		t.Error(err)
	}
}

func TestRedlockRefuses(t *testing.T) {
	servers, url := independent(t, 2)
	for _, bad := range []string{url, url + "," + servers[0].Addr()} {
		if s, err := redislock.OpenStore(t.Context(), bad); !errors.Is(err, holdfast.ErrInvalid) {
			t.Errorf("%s: %v, %v", bad, s, err)
		}
	}
}

func TestFallbackWhileServerIsAway(t *testing.T) {
	servers, _ := independent(t, 2)
	first, err := redislock.OpenStore(t.Context(), servers[0].URL())
	if err != nil {
		t.Fatal(err)
	}
	second, err := redislock.OpenStore(t.Context(), servers[1].URL())
	if err != nil {
		t.Fatal(err)
	}
	c, err := holdfast.New(fallback.New(first, second), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	on := func(store driver.Store) (held bool) {
		for r, err := range store.List(t.Context(), "job", true) {
			held = err == nil && len(r.Holders) == 1
		}
		return held
	}
	for range 2 {
		for _, want := range []driver.Store{first, second} {
			if want == second {
				servers[0].Kill()
			}
			for deadline := time.Now().Add(time.Minute); ; { // until the store that is back was noticed
				lease, err := c.Acquire(t.Context(), "job")
				if err != nil {
					t.Fatal(err)
				}
				right := on(want)
				if err := lease.Release(); err != nil {
					t.Error(err)
				}
				if right {
					break
				} else if time.Now().After(deadline) {
					t.Fatal("it uses the wrong server")
				}
			}
		}
		if err := servers[0].Restart(); err != nil {
			t.Fatal(err)
		}
	}
}
