//go:build linux && integration

package main

import (
	"context"
	"errors"
	"math"
	"time"

	bsm "github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	goredispool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
)

var redis = store{
	name: "redis", title: "Redis", start: startRedis, protocol: redisProtocol,
	libraries: []*library{
		holdfastOn(redisURL),
		{name: "rueidislock", open: openRueidislock, renewsLeases: true},
		{name: "bsm/redislock", open: openBSM},
		{name: "redsync", open: openRedsync},
	},
}

var redlock = store{
	name: "redlock", title: "Redlock", protocol: redisProtocol,
	start:     func(srv *server) error { return errors.Join(startRedis(srv), startRedis(srv), startRedis(srv)) },
	libraries: []*library{holdfastOn("redlock://%s"), {name: "redsync", open: openRedsync}},
}

// Unless a section is about durability, Redis runs as it does by default, and Holdfast has to accept that for once.
var withoutPersistence = []string{"--appendonly", "no"}

const redisURL = "redis://%s?accept=lost-results"

func startRedis(srv *server) error {
	var args []string
	if !srv.durable {
		args = withoutPersistence
	}
	s, err := redistest.Start(args...)
	if err != nil {
		return err
	}
	srv.add(s.Addr(), s.Close)
	srv.setVersion("Redis", s.Info("redis_version"))
	return nil
}

func openRueidislock(addrs []string, _ int) (lockFunc, error) {
	locker, err := rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: rueidis.ClientOption{InitAddress: addrs, ForceSingleClient: true},
		KeyMajority:  1, KeyValidity: ttl, ExtendInterval: renewalInterval, NoLoopTracking: true,
		TryNextAfter: 3 * time.Second, // a request timeout, since there is no next key
	})
	return func(name string) (unlockFunc, error) {
		held, release, err := locker.WithContext(context.Background(), name)
		return func() error {
			defer release()
			return held.Err()
		}, err
	}, err
}

func dialGoRedis(addr string) *goredis.Client {
	return goredis.NewClient(&goredis.Options{Addr: addr, PoolSize: 64})
}

func openBSM(addrs []string, contenders int) (lockFunc, error) {
	ctx := context.Background()
	locker, opts := bsm.New(dialGoRedis(addrs[0])), &bsm.Options{RetryStrategy: backoff(contenders)}
	return func(name string) (unlockFunc, error) {
		lock, err := locker.Obtain(ctx, name, ttl, opts)
		return func() error { return lock.Release(ctx) }, err
	}, nil
}

func openRedsync(addrs []string, contenders int) (lockFunc, error) {
	var pools []redsyncredis.Pool
	for _, addr := range addrs {
		pools = append(pools, goredispool.NewPool(dialGoRedis(addr)))
	}
	locks := redsync.New(pools...)
	opts := []redsync.Option{
		redsync.WithExpiry(ttl), redsync.WithTries(math.MaxInt),
		redsync.WithRetryDelayFunc(func(int) time.Duration { return backoff(contenders * len(addrs)).NextBackoff() }),
	}
	return func(name string) (unlockFunc, error) {
		m := locks.NewMutex(name, opts...)
		return func() error {
			_, err := m.Unlock()
			return err
		}, m.Lock()
	}, nil
}
