//go:build integration

package zklock

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/zktest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/zklock/internal/zk"
)

func longName(i int) string { return fmt.Sprintf("%04d", i) + strings.Repeat("X", 996) }

func ordinaryName(i int) string { return fmt.Sprintf("tenants/%08d", i) }

// acquireMany tries to acquire n locks and returns how many it obtained. Only a full session may refuse one.
func acquireMany(t *testing.T, s driver.Store, n int, name func(int) string) int {
	var next, acquired atomic.Int64
	var wg sync.WaitGroup
	for range 64 {
		wg.Go(func() {
			for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
				r := storetest.WaitRequest(t, "")
				r.Name = name(i)
				r.Label = "worker-17.example.com/billing[31337]"
				r.TTL = s.Info().MaxTTL
				_, err := s.Acquire(t.Context(), r)
				for driver.IsOutage(err) && retry.SleepJitter(t.Context(), 50*time.Millisecond) {
					_, err = s.Acquire(t.Context(), r)
				}
				if err == nil {
					acquired.Add(1)
				} else if !errors.Is(err, driver.ErrRefused) || !strings.Contains(err.Error(), "session is full") {
					t.Errorf("Acquire: %v", err)
					return
				}
			}
		})
	}
	wg.Wait()
	return int(acquired.Load())
}

// testFullSessionsExpire lets clients exit with as many locks as they can get. The servers record the end of a session
// in one transaction, and can neither replicate it nor restart if it is too large.
func testFullSessionsExpire(t *testing.T, servers zktest.Ensemble, start func() error) {
	const ttl = 9 * time.Second
	for _, client := range []struct {
		name            func(int) string
		tries, expected int
	}{
		{longName, 900, 900},
		{ordinaryName, 20_000, 16_500},
	} {
		s := openStoreWithTTL(t, servers.URL(), ttl)
		acquired := acquireMany(t, s, client.tries, client.name)
		if acquired < client.expected {
			t.Errorf("acquired %d locks, want at least %d", acquired, client.expected)
		}
		t.Logf("acquired %d of %d locks with names of %d bytes", acquired, client.tries, len(client.name(1)))
		storetest.Must(t, s.Close())
	}
	wantFree := func() {
		s := openStoreWithTTL(t, servers.URL(), ttl)
		for _, name := range []string{longName(1), ordinaryName(1)} {
			r := storetest.WaitRequest(t, "")
			r.Name = name
			r.TTL = ttl
			storetest.Must(t, s.Release(t.Context(), storetest.Acquire(t, s, r), 0))
		}
	}
	wantFree()
	kill(servers...)
	storetest.Must(t, start())
	wantFree()
}

// noSnapshots makes a restarted server read its whole transaction log.
const noSnapshots = "-Dzookeeper.snapCount=100000000"

func TestServerSurvivesFullSessions(t *testing.T) {
	tier.Slow(t) // and not parallel, because it would starve the other tests' servers
	s, err := zktest.New(noSnapshots)
	storetest.Must(t, err)
	t.Cleanup(s.Close)
	s.Config = []string{"maxSessionTimeout=20000"}
	storetest.Must(t, s.Start())
	t.Run("DefaultTTLFollowsServer", func(t *testing.T) {
		var locks *holdfast.Client
		storetest.Must(t, storetest.Retry(t, func() (err error) {
			locks, err = Open(t.Context(), s.URL(), nil)
			return err
		}))
		defer locks.Close()
		if got := locks.TTL(); got != 15*time.Second {
			t.Errorf("the default TTL is %v, want 15s", got)
		}
	})
	testFullSessionsExpire(t, zktest.Ensemble{s}, s.Start)
}

// testFullSession checks that a node counts until its deletion is confirmed, and no longer.
func testFullSession(t *testing.T, s *zktest.Server) {
	relay := storetest.NewRelay(t, s.Addr())
	root := "/" + strings.Repeat("r", maxRootLen-1) // fills the session sooner
	store := openStore(t, "zk://"+relay.Addr()+root)
	h := storetest.Acquire(t, store, storetest.WaitRequest(t, "held"))
	acquireMany(t, store, 2000, ordinaryName)
	r := storetest.WaitRequest(t, "next")
	wantFull := func() {
		t.Helper()
		if _, err := store.Acquire(t.Context(), r); !errors.Is(err, driver.ErrRefused) {
			t.Fatalf("Acquire in a full session: %v", err)
		}
	}
	wantFull()
	storetest.Must(t, storetest.Renew(t, store, h))

	func() {
		defer relay.PauseRequests()()
		storetest.WantError(t, "Release", store.Release(storetest.ShortContext(t), h, 0), driver.ErrUnavailable)
		wantFull()
	}()
	storetest.Acquire(t, store, r)
}

// requestCounter counts the requests of one connection, each of which is preceded by its length.
type requestCounter struct {
	total   *atomic.Int64
	pending []byte
}

func (c *requestCounter) Write(data []byte) (int, error) {
	const heartbeatSize = 4 + 4 + 4 + 4 + len("/")
	c.pending = append(c.pending, data...)
	for len(c.pending) >= 4 {
		size := 4 + int(binary.BigEndian.Uint32(c.pending))
		if len(c.pending) < size {
			break
		}
		c.pending = c.pending[size:]
		if size != heartbeatSize {
			c.total.Add(1)
		}
	}
	return len(data), nil
}

// testSemaphoreRequests checks that the requests per grant do not grow with the limit, whether the contenders share a
// client or not.
func testSemaphoreRequests(t *testing.T, s *zktest.Server) {
	for _, test := range []struct{ limit, goroutines, clients int }{{30, 90, 1}, {100, 200, 1}, {30, 90, 90}} {
		const rounds, maxRequestsPerGrant = 5, 12
		relay := storetest.NewRelay(t, s.Addr())
		var requests atomic.Int64
		relay.SetTap(func() io.Writer { return &requestCounter{total: &requests} })
		clients := make([]*holdfast.Client, test.clients)
		for i := range clients {
			var err error
			clients[i], err = holdfast.New(openStore(t, "zk://"+relay.Addr()), nil)
			storetest.Must(t, err)
		}
		requests.Store(0)

		var holders atomic.Int64
		work := func(ctx context.Context) error {
			defer holders.Add(-1)
			if n := holders.Add(1); n > int64(test.limit) {
				return fmt.Errorf("%d holders", n)
			}
			retry.SleepJitter(ctx, 200*time.Millisecond)
			return nil
		}
		var wg sync.WaitGroup
		for i := range test.goroutines {
			wg.Go(func() {
				for range rounds {
					if err := clients[i%len(clients)].Do(t.Context(), t.Name(), work, holdfast.Limit(test.limit)); err != nil {
						t.Errorf("%+v: %v", test, err)
					}
				}
			})
		}
		wg.Wait()
		perGrant := float64(requests.Load()) / float64(rounds*test.goroutines)
		t.Logf("%+v: %.1f requests per grant", test, perGrant)
		if perGrant > maxRequestsPerGrant {
			t.Errorf("%+v: too many requests per grant; want at most %d", test, maxRequestsPerGrant)
		}
		for _, c := range clients {
			storetest.Must(t, c.Close())
		}
	}
}

// A writeCounter counts the pieces in which a client's requests arrive. Each round trip takes at least one.
type writeCounter struct{ atomic.Int64 }

func (c *writeCounter) Write(data []byte) (int, error) {
	c.Add(1)
	return len(data), nil
}

// testListRoundTrips lists locks that are held, kept by the minimum of a process that has exited, or free since such a
// minimum ended. One of them has a queue that is longer than a page.
func testListRoundTrips(t *testing.T, s *zktest.Server) {
	const locks, waiters, maxRoundTrips = 2000, 2 * pageSize, 50
	operator := openStore(t, "zk://"+s.Addr()+"/listed").(*store)
	var ops []zk.Op
	create := func(path string, data []byte) { ops = append(ops, zk.Create(path, data, zk.Anyone, zk.Persistent)) }
	want := map[string]int{} // the number of contenders, each of which is labeled with its lock's name
	for i := range locks {
		name := ordinaryName(i)
		if i%5 == 0 {
			name += strings.Repeat("X", maxDirLen)
		}
		dir := operator.dir(name)
		create(dir, []byte(name))
		enqueue := func() {
			path := fmt.Sprintf("%s/%s%010d", dir, newNodePrefix(driver.ExclusiveLimit), want[name])
			create(path, nodeData(&driver.Request{Owner: driver.NewOwner(), TTL: time.Hour, Label: name}))
			want[name]++
		}
		leaveMarker := func(remaining time.Duration) {
			h := &driver.Hold{Label: name, MinimumEnd: driver.Now().Add(remaining)}
			create(markerPath(dir), markerData(h))
		}
		switch {
		case i == 0:
			for range 1 + waiters {
				enqueue()
			}
		case i%3 == 0:
			enqueue()
		case i%3 == 1:
			leaveMarker(time.Hour)
			want[name]++
		default:
			leaveMarker(0)
		}
	}
	for page := range slices.Chunk(ops, pageSize) {
		replies, err := operator.currentSession().Do(t.Context(), zk.Transaction(page...))
		storetest.Must(t, err)
		storetest.Must(t, replies[0].WriteErr())
	}

	relay := storetest.NewRelay(t, s.Addr())
	var writes writeCounter
	relay.SetTap(func() io.Writer { return &writes })
	lister := openStore(t, "zk://"+relay.Addr()+"/listed")
	writes.Store(0)
	got := map[string]int{}
	for lock, err := range lister.List(t.Context(), "", false) {
		storetest.Must(t, err)
		for _, c := range slices.Concat(lock.Holders, lock.Waiters) {
			if c.Label != lock.Name {
				t.Fatalf("%s is listed with a contender for %s", lock.Name, c.Label)
			}
			got[lock.Name]++
		}
	}
	roundTrips := writes.Load()
	if !maps.Equal(got, want) {
		t.Errorf("listed %d locks, want %d, or some have the wrong number of contenders", len(got), len(want))
	}
	t.Logf("%d round trips", roundTrips)
	if roundTrips >= maxRoundTrips {
		t.Errorf("too many round trips; want under %d", maxRoundTrips)
	}
}

// testUnusedDirectories uses many names once. The server has been told never to collect their directories.
func testUnusedDirectories(t *testing.T, s *zktest.Server) {
	const goroutines, each = 50, 140
	store := openStore(t, "zk://"+s.Addr()+"/unused").(*store)
	var wg sync.WaitGroup
	for i := range goroutines {
		wg.Go(func() {
			for j := range each {
				h := storetest.Acquire(t, store, storetest.WaitRequest(t, fmt.Sprint(i, "-", j)))
				_ = store.Release(t.Context(), h, 0) // on failure, the store finishes the release
			}
		})
	}
	wg.Wait()
	storetest.WaitFor(t, "the directories are deleted", func() bool {
		replies, err := store.currentSession().Do(t.Context(), zk.GetChildren(store.root))
		if err != nil {
			return false
		}
		dirs, err := replies[0].List()
		return err == nil && len(dirs) == 0
	})
}
