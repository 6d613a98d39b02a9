//go:build integration

package redislock_test

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/redislock"
	"github.com/holdfast-go/holdfast/store/redislock/goredislock"
)

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	logging.Disable() // go-redis reports every failed dial
	drivertest.Main(m, open)
}

// goRedis is a URL prefix that makes open use go-redis.
const goRedis = "go-"

// batched is a URL prefix that makes open return a store that sends every call in a batch first.
const batched = "batched-"

// clientPrefixes has the URL prefix for each way in which a store asks for a lock.
var clientPrefixes = map[string]string{"rueidis": "", "go-redis": goRedis, "batches": batched}

const acceptLostLocks = "?accept=lost-locks"

func open(url string, _ time.Duration) (driver.Store, error) {
	if url, ok := strings.CutPrefix(url, batched); ok {
		s, err := open(url, 0)
		if err == nil {
			redislock.ForceBatches(s)
		}
		return s, err
	}
	if strings.HasPrefix(url, goRedis) {
		var opts []redislock.Option
		url, accepts := strings.CutSuffix(url, acceptLostLocks)
		if accepts {
			opts = append(opts, redislock.AcceptLostLocks())
		}
		_, rest, _ := strings.Cut(url, "://")
		hosts, masterName, _ := strings.Cut(rest, "/")
		c := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: strings.Split(hosts, ","), MasterName: masterName})
		s, err := goredislock.New(c, opts...)
		return goRedisStore{s, c}, err
	}
	return redislock.OpenStore(context.Background(), url)
}

// goRedisStore closes its client along with the store.
type goRedisStore struct {
	driver.Store
	client redis.UniversalClient
}

func (s goRedisStore) Results(ctx context.Context) (driver.ResultStore, error) {
	return s.Store.(driver.ResultProvider).Results(ctx)
}

func (s goRedisStore) Close() error { return errors.Join(s.Store.Close(), s.client.Close()) }

// documentedUser creates a user with the permissions listed in docs/stores/redis-reference.md.
var documentedUser = strings.Fields("--user locker on >p@ss resetchannels " + documentedRules("locker"))

// documentedRules returns the ACL rules that docs/stores/redis-reference.md gives to a user.
func documentedRules(user string) string {
	page, err := os.ReadFile("../../docs/stores/redis-reference.md")
	if err != nil {
		panic(err)
	}
	_, rest, _ := strings.Cut(string(page), "ACL SETUSER "+user+" on '>PASSWORD' resetchannels ")
	command, _, _ := strings.Cut(rest, "\n\n")
	unquoted := strings.NewReplacer("'", "", `\`, "").Replace(command)
	return strings.Join(strings.Fields(unquoted), " ")
}

func asDocumentedUser(url string) string { return strings.Replace(url, "//", "//locker:p%40ss@", 1) }

var (
	must      = storetest.Must
	wantError = storetest.WantError
)

// An idleGroup runs subtests that do little but wait for a pause or a failover. They run at the same time, but unlike
// parallel subtests they take only their parent's place among the tests that -parallel allows.
type idleGroup struct{ wg sync.WaitGroup }

func (g *idleGroup) run(t *testing.T, name string, test func(*testing.T)) {
	g.wg.Go(func() { t.Run(name, test) })
}

// wait must be called before the parent returns.
func (g *idleGroup) wait() { g.wg.Wait() }

// started returns a function that checks the result of starting a fixture and closes the fixture after the test.
func started[S interface{ Close() }](t *testing.T) func(S, error) S {
	return func(s S, err error) S {
		t.Helper()
		must(t, err)
		t.Cleanup(s.Close)
		return s
	}
}

func startServer(t *testing.T, args ...string) *redistest.Server {
	t.Helper()
	return started[*redistest.Server](t)(redistest.Start(args...))
}

// startVolatile returns a server that a restart takes back to its latest snapshot, if it has one.
func startVolatile(t *testing.T, args ...string) *redistest.Server {
	t.Helper()
	return startServer(t, append([]string{"--appendonly", "no"}, args...)...)
}

// startStock returns a server with Redis's own settings, whose first pause is still to come.
func startStock(t *testing.T, args ...string) *redistest.Server {
	t.Helper()
	return started[*redistest.Server](t)(redistest.StartStock(args...))
}

func startReplica(t *testing.T, primary *redistest.Server, args ...string) *redistest.Server {
	t.Helper()
	tier.Slow(t)
	return started[*redistest.Server](t)(redistest.StartReplica(primary, args...))
}

func mustDo(t *testing.T, s *redistest.Server, args ...string) string {
	t.Helper()
	reply, err := s.Do(args...)
	must(t, err)
	return reply
}

func mustOpen(t *testing.T, url string) (s driver.Store) {
	t.Helper()
	must(t, storetest.Retry(t, func() (err error) {
		s, err = open(url, 0)
		return err
	}))
	t.Cleanup(func() { s.Close() })
	return s
}

// request returns a request whose TTL is so long that a waiter depends on notifications.
func request(owner string) *driver.Request {
	return &driver.Request{Name: "job", Owner: owner, Label: "test", TTL: time.Hour, Limit: 1}
}

func mustAcquire(t *testing.T, s driver.Store, owner string) *driver.Hold {
	t.Helper()
	return storetest.AwaitGrant(t, s, request(owner))
}

// inspect returns the state of the lock "job", or the zero value after an error.
func inspect(t *testing.T, s driver.Store) driver.LockInfo {
	for info := range s.List(t.Context(), "job", true) {
		return info
	}
	return driver.LockInfo{}
}

// enqueue starts a waiter and returns once it is queued.
func enqueue(t *testing.T, s driver.Store, owner string) *storetest.Waiter {
	t.Helper()
	waiter := storetest.StartWaiter(t, s, request(owner))
	storetest.AwaitWaiters(t, s, "job", 1)
	return waiter
}

// wantHandOff releases h and checks that the waiter gets a real hold with a higher token.
func wantHandOff(t *testing.T, s driver.Store, h *driver.Hold, waiter *storetest.Waiter) {
	t.Helper()
	must(t, storetest.RetryRelease(t, s, h))
	next := waiter.Await()
	if next.Token <= h.Token {
		t.Fatalf("the waiter got %+v after token %d", next, h.Token)
	}
	wantError(t, "Renew of the waiter's hold", storetest.RetryRenew(t, s, next), nil)
}
