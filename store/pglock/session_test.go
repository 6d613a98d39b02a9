//go:build integration

package pglock_test

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func TestSessionTimeoutFollowsEachHold(t *testing.T) {
	t.Parallel()
	url := startServer(t).URL() + "?mode=session"
	store := openStore(t, url)
	acquireFor := func(name string, ttl time.Duration) *driver.Hold {
		r := newRequest(name)
		r.TTL = ttl
		return startWaiter(t, store, r)()
	}
	const short = 2 * time.Second
	check(t, store.Release(t.Context(), acquireFor("previous", short), 0))
	reused := acquireFor("reused connection", time.Hour)
	extended := acquireFor("extended", short)
	extended.TTL = time.Hour
	check(t, renew(t, store, extended))
	notShortened := acquireFor("not shortened", time.Hour)
	notShortened.TTL = short
	check(t, renew(t, store, notShortened))

	acquireFor("expires", short+time.Second)
	acquire(t, openStore(t, url), "expires")
	for _, h := range []*driver.Hold{reused, extended, notShortened} {
		if err := renew(t, store, h); err != nil {
			t.Errorf("%s: %v", h.Name, err)
		}
	}
}

func TestKilledWaiterFreesItsConnection(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	acquire(t, openStore(t, s.URL()+"?mode=session"), "job")
	relay := startRelay(t, s)
	startWaiter(t, openStore(t, urlFor("postgres", relay.Addr())+"?mode=session"), newRequest("job"))
	awaitSessionWaiters(t, s, 1)
	relay.Close() // like SIGKILL, this closes the connection without a cancel request
	awaitSessionWaiters(t, s, 0)
}

// A fast shutdown ends the newest sessions first, and each frees its lock while older ones are still waiting for it.
func TestFastShutdownGrantsNothing(t *testing.T) {
	t.Parallel()
	const locks = 30
	s := startServer(t)
	waiters := openStore(t, s.URL()+"?mode=session")
	var warm []*driver.Hold
	for i := range locks {
		warm = append(warm, acquire(t, waiters, strconv.Itoa(i)))
	}
	for _, h := range warm {
		check(t, waiters.Release(t.Context(), h, 0))
	}
	holders := openStore(t, s.URL()+"?mode=session")
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range locks {
		r := acquire(t, holders, strconv.Itoa(i)).Request
		r.Owner = driver.NewOwner()
		r.Wait = true
		wg.Go(func() {
			if _, err := waiters.Acquire(t.Context(), &r); !errors.Is(err, driver.ErrUnavailable) {
				t.Errorf("the wait for lock %s returned %v, want ErrUnavailable", r.Name, err)
			}
		})
	}
	awaitSessionWaiters(t, s, locks)
	check(t, s.Signal(syscall.SIGINT))
}

// These are the worst cases of the previous test: the postmaster is descheduled after ending only some sessions.
func TestInterruptedShutdownGrantsNothing(t *testing.T) {
	t.Parallel()
	for name, ended := range map[string]string{"holder": "granted", "waiter and holder": "true"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startServer(t)
			acquire(t, openStore(t, s.URL()+"?mode=session"), "job")
			store := openStore(t, s.URL()+"?mode=session")
			for _, h := range []*driver.Hold{acquire(t, store, "a"), acquire(t, store, "b")} {
				check(t, store.Release(t.Context(), h, 0)) // leaves an idle connection for the retry
			}
			r := newRequest("job")
			r.Wait = true
			terminated := make(chan struct{})
			var wg sync.WaitGroup
			defer wg.Wait()
			wg.Go(func() {
				for attempt := range 2 {
					_, err := store.Acquire(t.Context(), r)
					if !errors.Is(err, driver.ErrUnavailable) {
						t.Errorf("attempt %d returned %v, want ErrUnavailable", attempt, err)
					}
					<-terminated
				}
			})
			signalTerminated := sync.OnceFunc(func() { close(terminated) })
			defer signalTerminated()
			awaitSessionWaiters(t, s, 1)

			admin := connect(t, s.URL())
			resumePostmaster := s.Server.Pause()
			defer resumePostmaster()
			check(t, s.Signal(syscall.SIGINT))
			_, err := admin.Exec(t.Context(), `SELECT pg_terminate_backend(pid) FROM pg_locks
				WHERE locktype = 'advisory' AND `+ended+` ORDER BY granted`)
			check(t, err)
			signalTerminated()
			testserver.Sleep(time.Second) // gives the waiter its opportunity
		})
	}
}

// The kernel accepts connections for a stalled postmaster, so the waiter's cancel request merely times out.
func TestStalledPostmasterConfirmsNoGrant(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	acquire(t, openStore(t, s.URL()+"?mode=session"), "job")
	store := openStore(t, s.URL()+"?mode=session&sslmode=disable")
	r := newRequest("job")
	r.Wait = true
	result := make(chan error, 1)
	go func() {
		_, err := store.Acquire(t.Context(), r)
		result <- err
	}()
	awaitSessionWaiters(t, s, 1)

	admin := connect(t, s.URL())
	resumePostmaster := s.Server.Pause()
	defer resumePostmaster()
	check(t, s.Signal(syscall.SIGINT))
	_, err := admin.Exec(t.Context(),
		"SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted")
	check(t, err)
	if err := <-result; !errors.Is(err, driver.ErrUnavailable) {
		t.Errorf("the wait returned %v, want ErrUnavailable", err)
	}
}

// A tunneledConn hides the server's address, as a connection through SSH or a SOCKS proxy does.
type tunneledConn struct{ net.Conn }

func (tunneledConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero} }

func TestSessionWaiterBehindTunnel(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	config, err := pgxpool.ParseConfig(s.URL())
	check(t, err)
	config.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return tunneledConn{conn}, nil
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	check(t, err)
	defer pool.Close()
	store, err := pglock.New(t.Context(), pool, pglock.Session)
	check(t, err)
	defer store.Close()

	h := acquire(t, store, "job")
	r := newRequest("job")
	r.Wait = true
	result := make(chan error, 1)
	go func() {
		_, err := store.Acquire(t.Context(), r)
		result <- err
	}()
	awaitSessionWaiters(t, s, 1)
	check(t, store.Release(t.Context(), h, 0))
	check(t, <-result)
}

func TestServerTimeoutsAreOverridden(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	execute(t, s.URL(), "CREATE ROLE limited SUPERUSER LOGIN", `DO $$ DECLARE setting text; BEGIN
		FOR setting IN SELECT name FROM pg_settings WHERE name ~ '^(statement|lock|transaction|idle.*session)_timeout' LOOP
			EXECUTE format('ALTER ROLE limited SET %s = 1000', setting);
		END LOOP; END $$`)
	for _, mode := range modes {
		store := openStore(t, urlFor("limited", s.Addr())+"?mode="+mode)
		h, r := acquire(t, store, "job"), newRequest("job")
		r.Wait = true
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		_, err := store.Acquire(ctx, r)
		cancel()
		if !errors.Is(err, driver.ErrHeld) {
			t.Errorf("%s: a long wait returned %v, want ErrHeld", mode, err)
		}
		check(t, renew(t, store, h))
	}
}

func TestSessionConnectionLimit(t *testing.T) {
	t.Parallel()
	store := openStore(t, startServer(t).URL()+"?mode=session&max_conns=2")
	acquire(t, store, "a")
	h := acquire(t, store, "b")
	_, err := store.Acquire(t.Context(), newRequest("c"))
	wantError(t, err, "max_conns")
	_, err = once.ResultsOf(t.Context(), store)
	check(t, err)
	check(t, store.Release(t.Context(), h, 0))
	acquire(t, store, "c")
}
