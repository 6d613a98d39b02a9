//go:build integration

package memcachelock_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/memcachedtest"
	"github.com/holdfast-go/holdfast/store/memcachelock"
)

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	drivertest.Main(m, func(url string, _ time.Duration) (driver.Store, error) {
		return memcachelock.OpenStore(context.Background(), url)
	})
}

func start(t *testing.T, args ...string) *memcachedtest.Server {
	t.Helper()
	s, err := memcachedtest.Start(args...)
	storetest.Must(t, err)
	t.Cleanup(s.Close)
	return s
}

func TestConformance(t *testing.T) {
	s := start(t)
	drivertest.Run(t, drivertest.Server{
		URL: s.URL(), Pause: s.Pause, Reroute: drivertest.ReplaceAddrs(s.URL(), s.Addr()),
		// The server started less than an hour ago, so a client with this grace period is paused already.
		PauseGrants: func() (string, func()) { return "memcached://" + s.Addr() + "?grace=1h", func() {} },
	})
}

func open(t *testing.T, url string) *holdfast.Client {
	t.Helper()
	c, err := memcachelock.Open(t.Context(), url, nil)
	storetest.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// When the server loses a lock, another client gets it immediately and the holder finds out at its next renewal.
func TestDataLoss(t *testing.T) {
	t.Parallel()
	for name, loseData := range map[string]func(*memcachedtest.Server) error{
		"restart":  (*memcachedtest.Server).Restart,
		"eviction": fill,
	} {
		t.Run(name, func(t *testing.T) {
			s := startEvicting(t, "-m", "2")
			a, b := open(t, s.URL()+"&accept=lost-locks"), open(t, s.URL()+"&accept=lost-locks")
			old, err := a.Acquire(t.Context(), "job")
			storetest.Must(t, err)
			if err = loseData(s); err != nil {
				t.Fatal(err)
			}
			next, err := b.Acquire(t.Context(), "job")
			storetest.Must(t, err)
			if err = old.Renew(t.Context()); !errors.Is(err, holdfast.ErrLost) || old.Valid() {
				t.Errorf("Renew = %v, want ErrLost", err)
			}
			if err = next.Release(); err != nil {
				t.Error(err)
			}
		})
	}
}

// fill writes items of many sizes, so that all older items are evicted.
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
		_, err = conn.Read(make([]byte, 1)) // wait until the server has processed everything
	}
	return err
}

func TestInspectAndBreak(t *testing.T) {
	t.Parallel()
	s := start(t)
	a, b := open(t, s.URL()), open(t, s.URL())
	lease, err := a.Acquire(t.Context(), "job", holdfast.Label("a b"))
	storetest.Must(t, err)
	if _, err = b.Acquire(t.Context(), "job", holdfast.Wait(0)); !strings.Contains(fmt.Sprint(err), "held by a b") {
		t.Error(err)
	}
	r, err := b.Inspect(t.Context(), "job")
	if err != nil || len(r.Holders) != 1 || r.Holders[0].Label != "a b" {
		t.Fatal(r, err)
	}
	if err = b.Break(t.Context(), "job", r.Holders[0].Owner, ""); err != nil {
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

func TestCASDisabled(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err := memcachelock.OpenStore(ctx, start(t, "-C").URL())
	if !errors.Is(err, driver.ErrUnsupported) || !strings.Contains(err.Error(), "CAS is disabled") {
		t.Errorf("OpenStore = %v, want an error about CAS", err)
	}
}

// checkConnections exercises both kinds of connection: the pooled ones, and the temporary one that reads a TTL.
func checkConnections(t *testing.T, url string) {
	t.Helper()
	locks := open(t, url)
	lease, err := locks.Acquire(t.Context(), "job", holdfast.TTL(time.Hour))
	storetest.Must(t, err)
	handle, err := lease.Detach(t.Context())
	storetest.Must(t, err)
	if lease, err = locks.Adopt(t.Context(), handle, holdfast.TTL(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if err := lease.Release(); err != nil {
		t.Error(err)
	}
}

func TestUnixSocket(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "socket")
	start(t, "-s", socket)
	checkConnections(t, "memcached+unix://"+socket+"?grace=0")
}

func TestTLS(t *testing.T) {
	t.Parallel()
	ca, err := certtest.New(t.TempDir(), "server")
	storetest.Must(t, err)
	s := start(t, "-Z", "-o", "ssl_chain_cert="+ca.File("server.crt")+",ssl_key="+ca.File("server.key"))
	wrongHost := fmt.Sprintf("memcacheds://localhost:%d?grace=0&ca=%s", s.Port, ca.File("ca.crt"))
	checkConnections(t, s.URL()+"&tls=true&ca="+ca.File("ca.crt"))
	checkConnections(t, s.URL()+"&tls=skip-verify")
	checkConnections(t, wrongHost+"&tls=verify-ca")
	for _, url := range []string{wrongHost, s.URL() + "&tls=verify-ca"} {
		if _, err := memcachelock.OpenStore(t.Context(), url); !strings.Contains(fmt.Sprint(err), "ca=FILE") {
			t.Errorf("OpenStore(%q) = %v, want a certificate error", url, err)
		}
	}
}

func TestAuthentication(t *testing.T) {
	t.Parallel()
	users := filepath.Join(t.TempDir(), "users")
	storetest.Must(t, os.WriteFile(users, []byte("app:s3cret\n"), 0o600))
	s := start(t, "-Y", users)
	checkConnections(t, "memcached://app:s3cret@"+s.Addr()+"?grace=0")
	_, err := open(t, "memcached://app:s3cret@"+s.Addr()).TryAcquire(t.Context(), "other")
	storetest.WantError(t, "TryAcquire with a grace period", err, driver.ErrPaused)
	for _, url := range []string{s.URL(), "memcached://app:wrong@" + s.Addr()} {
		_, err := memcachelock.OpenStore(t.Context(), url)
		if !strings.Contains(fmt.Sprint(err), "authentication failed") || errors.Is(err, driver.ErrUnavailable) {
			t.Errorf("OpenStore(%q) = %v, want an authentication error", url, err)
		}
	}
}

func TestPausedServerDoesNotBlockOtherRenewals(t *testing.T) {
	t.Parallel()
	paused, healthy := start(t), start(t)
	servers := new(memcache.ServerList)
	storetest.Must(t, servers.SetServers(paused.Addr(), healthy.Addr()))
	pool := memcache.NewFromSelector(servers)
	pool.Timeout = time.Minute
	store, err := memcachelock.New(pool, servers, memcachelock.Grace(0))
	storetest.Must(t, err)
	defer store.Close()
	direct := open(t, healthy.URL())
	holds := make([]*driver.Hold, 2) // one on each server
	for i := 0; holds[0] == nil || holds[1] == nil; i++ {
		r := &driver.Request{
			Name: fmt.Sprint("job", i), Owner: strings.Repeat("a", driver.OwnerLen), TTL: time.Hour, Limit: 1,
		}
		h, acquireErr := store.Acquire(t.Context(), r)
		info, inspectErr := direct.Inspect(t.Context(), r.Name)
		storetest.Must(t, errors.Join(acquireErr, inspectErr))
		holds[len(info.Holders)] = h
	}
	defer paused.Pause()()
	if errs := store.Renew(t.Context(), holds); !errors.Is(errs[0], driver.ErrUnavailable) || errs[1] != nil {
		t.Errorf("Renew = %v, want ErrUnavailable and nil", errs)
	}
}

// memcached reads its users only at startup, so the conformance suite cannot rotate one of them.
func TestRotatedPasswordIsDeniedUntilFileIsUpdated(t *testing.T) {
	t.Parallel()
	users := filepath.Join(t.TempDir(), "users")
	password := filepath.Join(t.TempDir(), "password")
	write := func(file, text string) { storetest.Must(t, os.WriteFile(file, []byte(text), 0o600)) }
	write(users, "app:old\n")
	write(password, "old")
	s := start(t, "-Y", users)
	locks := open(t, "memcached://app@"+s.Addr()+"?grace=0&password_file="+password)

	write(users, "app:new\n")
	storetest.Must(t, s.Restart())
	_, err := locks.TryAcquire(t.Context(), "job")
	storetest.WantError(t, "TryAcquire with the old password", err, driver.ErrDenied)
	storetest.WantError(t, "TryAcquire with the old password", err, driver.ErrUnavailable)
	storetest.WantRefusedCrowd(t, locks.Store(), driver.ErrDenied)

	time.AfterFunc(100*time.Millisecond, func() { _ = os.WriteFile(password, []byte("new"), 0o600) })
	storetest.Must(t, locks.Do(t.Context(), "job", func(context.Context) error { return nil }))
}

// A refused crowd connects hundreds of times a second, which takes much CPU time under the race detector. This test
// therefore runs alone, with one server at a time.
func TestConnectionLimitIsRefusal(t *testing.T) {
	const limit = 40
	args := []string{"--threads=1", fmt.Sprint("--conn-limit=", limit)}
	socket := filepath.Join(t.TempDir(), "socket")
	start(t, append(args, "-s", socket)...)
	for _, server := range []struct{ scheme, network, addr string }{
		{"memcached", "tcp", start(t, args...).Addr()},
		{"memcached+unix", "unix", socket},
	} {
		url := server.scheme + "://" + server.addr
		unconnected := callinfo.WithOpenOptions(t.Context(), callinfo.OpenOptions{InspectOnly: true})
		running, err := memcachelock.OpenStore(unconnected, url+"?grace=0")
		storetest.Must(t, err)
		defer running.Close()
		for range limit {
			conn, err := net.Dial(server.network, server.addr)
			storetest.Must(t, err)
			t.Cleanup(func() { conn.Close() })
		}
		for range 200 { // the server's hang-up races with the client's first request
			if _, err := memcachelock.OpenStore(t.Context(), url); !errors.Is(err, driver.ErrRefused) {
				t.Fatalf("OpenStore(%q) = %v, want ErrRefused", url, err)
			}
		}
		var crowds sync.WaitGroup
		for _, store := range []driver.Store{running, onOwnClient(t, server.addr, memcachelock.Grace(0))} {
			crowds.Go(func() { storetest.WantRefusedCrowd(t, store, driver.ErrRefused) })
		}
		crowds.Wait()
	}
}

// The timeout of an application's client is meant for its cache, and is only 500 ms by default.
func TestBriefStallIsNoOutageOnOwnClient(t *testing.T) {
	t.Parallel()
	checked := []memcachelock.Option{memcachelock.Grace(0)}
	unchecked := []memcachelock.Option{memcachelock.Grace(0), memcachelock.AcceptLostLocks()}
	for _, opts := range [][]memcachelock.Option{checked, unchecked} {
		s := start(t)
		store := onOwnClient(t, s.Addr(), opts...)
		time.AfterFunc(memcache.DefaultTimeout+200*time.Millisecond, s.Pause())
		_, err := store.Acquire(t.Context(), storetest.Request("job", time.Minute))
		storetest.Must(t, err)
	}
}
