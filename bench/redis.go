package main

import (
	"context"
	"errors"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
	bsm "github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	goredispool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver/memcachedtest"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/memcachelock"
	"github.com/holdfast-go/holdfast/store/redislock"
)

const (
	ttl           = 30 * time.Second
	retryInterval = time.Millisecond // for libraries that poll; a longer interval lowers their throughput
)

var redis = store{
	name: "Redis",
	start: func() (server, error) {
		s, err := redistest.Start()
		if err != nil {
			return server{}, err
		}
		info, err := s.Do("INFO", "server")
		return server{s.Addr(), regexp.MustCompile(`redis_version:(\S+)`).FindStringSubmatch(info)[1], s.Close}, err
	},
	open: func(ctx context.Context, addr string, o *holdfast.Options) (*holdfast.Client, error) {
		return redislock.Open(ctx, "redis://"+addr, o)
	},
	peers: []locker{
		{"rueidislock", "github.com/redis/rueidis", openRueidislock},
		{"bsm/redislock", "github.com/bsm/redislock", openBSM},
		{"redsync", "github.com/go-redsync/redsync/v4", openRedsync},
	},
	baseline: locker{"SET NX, DEL", "", func(addr string) (cycle, error) {
		ctx := context.Background()
		client, err := rueidis.NewClient(rueidis.ClientOption{
			InitAddress: []string{addr}, ForceSingleClient: true, DisableCache: true,
		})
		return func(name string) error {
			set := client.B().Set().Key(name).Value("owner").Nx().PxMilliseconds(ttl.Milliseconds()).Build()
			if err := client.Do(ctx, set).Error(); err != nil {
				return err
			}
			return client.Do(ctx, client.B().Del().Key(name).Build()).Error()
		}, err
	}},
	speedupTargets:  [5]float64{0.95, 1.5, 20, 20, 2},
	overheadTargets: []float64{1.4},
	measureRenewal:  true,
}

var redlock = store{
	name: "Redlock",
	start: func() (server, error) {
		a, err1 := redis.start()
		b, err2 := redis.start()
		c, err3 := redis.start()
		return server{a.addr + "," + b.addr + "," + c.addr, "on 3 × Redis " + a.version, func() {
			a.stop()
			b.stop()
			c.stop()
		}}, errors.Join(err1, err2, err3)
	},
	open: func(ctx context.Context, addrs string, o *holdfast.Options) (*holdfast.Client, error) {
		return redislock.Open(ctx, "redlock://"+addrs, o)
	},
	peers:          []locker{{"redsync", "github.com/go-redsync/redsync/v4", openRedsync}},
	workloads:      []int{uncontended, distinctLocks, manyProcesses},
	speedupTargets: [5]float64{distinctLocks: 1.5, manyProcesses: 10},
}

var memcached = store{
	name: "memcached",
	start: func() (server, error) {
		s, err := memcachedtest.Start()
		if err != nil {
			return server{}, err
		}
		text, err := exec.Command("memcached", "--version").Output()
		return server{s.Addr(), strings.TrimPrefix(string(text), "memcached "), s.Close}, err
	},
	open: func(ctx context.Context, addr string, o *holdfast.Options) (*holdfast.Client, error) {
		return memcachelock.Open(ctx, "memcached://"+addr, o)
	},
	baseline: locker{"add, delete", "", func(addr string) (cycle, error) {
		client := memcache.New(addr)
		return func(name string) error {
			if err := client.Add(&memcache.Item{Key: name, Expiration: int32(ttl.Seconds())}); err != nil {
				return err
			}
			return client.Delete(name)
		}, nil
	}},
	workloads:       []int{uncontended},
	overheadTargets: []float64{1.4},
}

func openRueidislock(addr string) (cycle, error) {
	locker, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: rueidis.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true},
		KeyMajority:  1, KeyValidity: ttl, NoLoopTracking: true,
	})
	return func(name string) error {
		for { // rueidislock occasionally misses a wake-up, so retry after a timeout
			ctx, stop := context.WithTimeout(context.Background(), time.Second)
			_, unlock, err := locker.WithContext(ctx, name)
			if err == nil {
				unlock()
			}
			stop()
			if !errors.Is(err, context.DeadlineExceeded) {
				return err
			}
		}
	}, err
}

func openBSM(addr string) (cycle, error) {
	ctx := context.Background()
	client := goredis.NewClient(&goredis.Options{Addr: addr})
	locker := bsm.New(client)
	return func(name string) error {
		lock, err := locker.Obtain(ctx, name, ttl, &bsm.Options{RetryStrategy: bsm.LinearBackoff(retryInterval)})
		if err != nil {
			return err
		}
		return lock.Release(ctx)
	}, nil
}

func openRedsync(addrs string) (cycle, error) {
	var pools []redsyncredis.Pool
	for addr := range strings.SplitSeq(addrs, ",") {
		pools = append(pools, goredispool.NewPool(goredis.NewClient(&goredis.Options{Addr: addr})))
	}
	locks := redsync.New(pools...)
	return func(name string) error {
		m := locks.NewMutex(name, redsync.WithExpiry(ttl), redsync.WithTries(1e6), redsync.WithRetryDelay(retryInterval))
		if err := m.Lock(); err != nil {
			return err
		}
		_, err := m.Unlock()
		return err
	}, nil
}
