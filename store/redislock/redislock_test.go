package redislock_test

import (
	"context"
	"errors"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/redislock"
	"github.com/holdfast-go/holdfast/store/redislock/goredislock"
)

// goRedis is what URLs begin with that are opened by go-redis.
const goRedis = "go-"

func open(rawURL string, _ time.Duration) (driver.Store, error) {
	if rest, ok := strings.CutPrefix(rawURL, goRedis); ok {
		u, err := url.Parse("x://" + rest[strings.LastIndex(rest, "/")+1:])
		if err != nil {
			return nil, err
		}
		c := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: strings.Split(u.Host, ",")})
		return closing{goredislock.New(c), c}, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return redislock.OpenStore(ctx, rawURL)
}

// closing closes the client with the store.
type closing struct {
	driver.Store
	client redis.UniversalClient
}

func (c closing) Close() error { return errors.Join(c.Store.Close(), c.client.Close()) }

func TestMain(m *testing.M) { drivertest.Main(m, open) }

// started ends a server with the test.
func started[S interface{ Remove() }](t *testing.T) func(S, error) S {
	return func(s S, err error) S {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Remove)
		return s
	}
}

func TestSuite(t *testing.T) {
	s := started[*redistest.Server](t)(
		redistest.Start("--appendonly", "yes", "--appendfsync", "always"))
	drivertest.Run(t, drivertest.Server{
		URL: s.URL(),
		Pause: func() func() {
			s.Signal(syscall.SIGSTOP)
			return func() { s.Signal(syscall.SIGCONT) }
		},
		Restart: func() {
			if err := s.Restart(); err != nil {
				t.Error(err)
			}
		},
	})
}

// locker is a user with the rights that the documentation names.
var locker = strings.Fields("--user locker on >p@ss resetchannels ~holdfast:* &holdfast:* " +
	"+@read +@write +@scripting +@pubsub +@connection +select +time +info +role +cluster")

func TestSuiteValkeyBySocketAndUser(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	started[*redistest.Server](t)(redistest.Start(redistest.Valkey91, append(locker, "--unixsocket", socket)...))
	drivertest.Run(t, drivertest.Server{URL: "redis+unix://locker:p%40ss@" + socket + "?db=3"})
}

func TestSuiteRedis62(t *testing.T) {
	s := started[*redistest.Server](t)(redistest.Start(redistest.Redis62, locker...))
	drivertest.Run(t, drivertest.Server{URL: "redis://locker:p%40ss@" + s.Addr() + "/5"})
}

func TestSuiteSentinel(t *testing.T) {
	s := started[*redistest.Replicated](t)(redistest.StartSentinel())
	drivertest.Run(t, drivertest.Server{URL: s.URL()})
	t.Run("Failover", func(t *testing.T) { failover(t, s.URL(), s.Failover) })
}

func TestSuiteCluster(t *testing.T) {
	c := started[*redistest.Cluster](t)(redistest.StartCluster(true, locker...))
	url := strings.Replace(c.URL(), "//", "//locker:p%40ss@", 1)
	drivertest.Run(t, drivertest.Server{URL: url})
	t.Run("Failover", func(t *testing.T) {
		failover(t, url, func() error {
			for _, replica := range c.Replicas {
				if _, err := replica.Do("CLUSTER", "FAILOVER"); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

func TestSuiteGoRedis(t *testing.T) {
	s := started[*redistest.Server](t)(redistest.Start())
	drivertest.Run(t, drivertest.Server{URL: goRedis + s.URL()})
}

func TestSuiteGoRedisCluster(t *testing.T) {
	c := started[*redistest.Cluster](t)(redistest.StartCluster(false))
	drivertest.Run(t, drivertest.Server{URL: goRedis + c.URL()})
}
