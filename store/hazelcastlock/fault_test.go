package hazelcastlock_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/certtest"
	"github.com/holdfast-go/holdfast/internal/testserver/hazelcasttest"
	"github.com/holdfast-go/holdfast/store/hazelcastlock"
)

// kept is how long the members keep the session of a dead client.
const kept = 40 * time.Second

func openClient(t *testing.T, url string) *holdfast.Client {
	t.Helper()
	c, err := hazelcastlock.Open(t.Context(), url, &holdfast.Options{TTL: 6 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// take fails before the cluster would end the session of a lock that nobody knows of.
func take(t *testing.T, c *holdfast.Client, name string) *holdfast.Lease {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), kept/2)
	defer cancel()
	l, err := c.Acquire(ctx, name)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// One member stands still, then the one dies that leads the others, then another one. Each client is connected to one
// of the two that die.
func TestFaults(t *testing.T) {
	servers := start(t, hazelcasttest.OldVersion, kept)
	take(t, openClient(t, servers.URL(0)), "first") // there is a leader from now on
	leader, err := servers.Leader()
	if err != nil {
		t.Fatal(err)
	}
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	take(t, openClient(t, strings.Replace(servers.URL(0), "://", "://"+silent.Addr().String()+",", 1)), "silent")
	clients := []*holdfast.Client{openClient(t, servers.URL(leader)), openClient(t, servers.URL(leader+1))}
	t.Run("Pause", func(t *testing.T) { testPause(t, servers[(leader+1)%3], clients) })
	t.Run("OneDies", func(t *testing.T) { testOneDies(t, servers[leader], clients) })
	t.Run("TwoDie", func(t *testing.T) { testTwoDie(t, servers[(leader+1)%3], clients) })
}

// A member takes a lock that it was asked for long ago, when the client has had the lock from another one.
func testPause(t *testing.T, m *hazelcasttest.Member, clients []*holdfast.Client) {
	if err := m.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer m.Signal(syscall.SIGCONT) // if the next line fails
	err := take(t, clients[1], "late").Release()
	if err = errors.Join(err, m.Signal(syscall.SIGCONT)); err != nil {
		t.Fatal(err)
	}
	for begin := time.Now(); time.Since(begin) < time.Second; driver.SleepJitter(t.Context(), 10*time.Millisecond) {
		if err := take(t, clients[0], "late").Release(); err != nil {
			t.Fatal(err)
		}
	}
}

// busy takes and releases a lock in both clients until stop is called, and gives the number of turns.
func busy(t *testing.T, clients []*holdfast.Client) (turns *atomic.Int64, stop func()) {
	turns = new(atomic.Int64)
	ctx, cancel := context.WithCancel(t.Context())
	var inside atomic.Bool
	var wg sync.WaitGroup
	for _, c := range clients {
		wg.Go(func() {
			for ctx.Err() == nil {
				err := c.Do(ctx, "busy", func(context.Context) error {
					if inside.Swap(true) {
						t.Error("two hold the lock")
					}
					turns.Add(1)
					inside.Store(false)
					return nil
				})
				if err != nil && ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	return turns, func() { cancel(); wg.Wait() }
}

func testOneDies(t *testing.T, m *hazelcasttest.Member, clients []*holdfast.Client) {
	turns, stop := busy(t, clients)
	defer stop()
	held := []*holdfast.Lease{take(t, clients[0], "a"), take(t, clients[1], "b")}
	waited := make(chan *holdfast.Lease)
	for i, name := range []string{"b", "a"} {
		go func() {
			l, err := clients[i].Acquire(t.Context(), name)
			if err != nil {
				t.Error(err)
			}
			waited <- l
		}()
	}
	driver.SleepJitter(t.Context(), 200*time.Millisecond)
	m.Kill()
	before := turns.Load()
	for _, l := range held {
		err := l.Renew(t.Context())
		for errors.Is(err, holdfast.ErrUnavailable) && driver.SleepJitter(t.Context(), 20*time.Millisecond) {
			err = l.Renew(t.Context())
		}
		if err = errors.Join(err, l.Release()); err != nil {
			t.Errorf("renewal and release after a member died: %v", err)
		}
		if next := <-waited; next != nil && next.Token() <= l.Token() {
			t.Errorf("token %d after %d", next.Token(), l.Token())
		}
	}
	if err := testserver.WaitFor("the others go on", func() bool { return turns.Load() > before+100 }); err != nil {
		t.Error(err)
	}
}

// Without a majority nothing hangs, and errors tell it.
func testTwoDie(t *testing.T, m *hazelcasttest.Member, clients []*holdfast.Client) {
	held, other := take(t, clients[0], "c"), take(t, clients[0], "d")
	waited := make(chan error)
	go func() {
		_, err := clients[1].Acquire(t.Context(), "c", holdfast.Wait(4*time.Second))
		waited <- err
	}()
	driver.SleepJitter(t.Context(), 200*time.Millisecond)
	m.Kill()
	begin := time.Now()
	if err := other.Release(); !errors.Is(err, holdfast.ErrUnavailable) {
		t.Errorf("release: %v", err)
	}
	if err := <-waited; !errors.Is(err, holdfast.ErrHeld) && !errors.Is(err, holdfast.ErrUnavailable) {
		t.Errorf("wait: %v", err)
	}
	_, err := clients[0].Acquire(t.Context(), "e", holdfast.Wait(100*time.Millisecond))
	if !errors.Is(err, holdfast.ErrUnavailable) {
		t.Errorf("acquire: %v", err)
	}
	<-held.Context().Done()
	if took := time.Since(begin); !errors.Is(context.Cause(held.Context()), holdfast.ErrLost) || took > 20*time.Second {
		t.Errorf("the holder learned after %v: %v", took, context.Cause(held.Context()))
	}
}

func TestOpenTellsWhatIsWrong(t *testing.T) {
	server := start(t, hazelcasttest.Version, 0)
	addr := testserver.Addr(server[0].Port)
	ca, err := certtest.New(t.TempDir(), "server")
	if err != nil {
		t.Fatal(err)
	}
	secure := proxyTLS(t, addr, ca)
	for url, want := range map[string]string{
		"hazelcast://ann:secret@h:x/dev?group=c": "host 1 is missing, or not HOST or HOST:PORT; " +
			`unknown parameter "group"`,
		"hazelcast://" + testserver.Addr(testserver.FreePort()):     "connection refused",
		"hazelcast://ann:secret@" + addr:                            `wrong name of the cluster ("dev")`,
		server.URL(0):                                               "cp-member-count",
		"hazelcasts://" + secure + "/locks?ca=" + ca.File("ca.crt"): "cp-member-count",
		"hazelcasts://" + secure + "/locks":                         "certificate",
	} {
		_, err := hazelcastlock.OpenStore(t.Context(), url, 0)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %s", url, err, want)
		}
	}
}

// proxyTLS stands for a member with TLS, which only the Enterprise Edition has.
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
