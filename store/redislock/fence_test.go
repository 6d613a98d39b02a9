//go:build integration

package redislock_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/redislock"
)

// eachClient runs a test against a Redis Cluster with each supported client library.
func eachClient(t *testing.T, test func(t *testing.T, s driver.Store)) {
	t.Parallel()
	c := started[*redistest.Cluster](t)(redistest.StartCluster(false, "--appendonly", "no")) // large values are quicker
	for _, url := range []string{c.URL(), goRedis + c.URL()} {
		name, _, _ := strings.Cut(url, ":")
		t.Run(name, func(t *testing.T) {
			store, err := open(url, 0)
			storetest.Must(t, err)
			t.Cleanup(func() { _ = store.Close() })
			if c, ok := store.(goRedisStore); ok {
				store = c.Store
			}
			test(t, store)
		})
	}
}

func TestFenced(t *testing.T) {
	eachClient(t, func(t *testing.T, s driver.Store) {
		for _, key := range []string{"stock/" + t.Name(), "{stock}/" + t.Name()} {
			for _, c := range []struct {
				token uint64
				want  error
			}{{9, nil}, {10, nil}, {9, fence.ErrStale}, {10, nil}, {1 << 60, nil}, {1<<60 - 1, fence.ErrStale}} {
				if _, err := redislock.Fenced(t.Context(), s, c.token, "INCR", key); !errors.Is(err, c.want) {
					t.Errorf("%s with token %d: %v, want %v", key, c.token, err, c.want)
				}
			}
			if n, err := redislock.Fenced(t.Context(), s, 1<<60, "INCRBY", key, "10"); n != int64(14) {
				t.Errorf("%s is %v, want 14: %v", key, n, err)
			}
		}
		if n, err := redislock.Fenced(t.Context(), s, 1, "INCR", "{stock}/"+t.Name()+":token"); n != int64(1) {
			t.Errorf("an application key collides with a stored token: INCR = %v, %v", n, err)
		}
		if _, err := redislock.Fenced(t.Context(), s, 0, "INCR", "x"); !errors.Is(err, driver.ErrInvalid) {
			t.Errorf("token 0: %v", err)
		}
	})
}

func TestFencedOnStoreOpenedDuringOutage(t *testing.T) {
	t.Parallel()
	store := storetest.OpenLate(t, mustOpen(t, startServer(t).URL()))
	if n, err := redislock.Fenced(t.Context(), store, 1, "INCR", "x"); n != int64(1) {
		t.Errorf("INCR = %v, %v, want 1", n, err)
	}
}

func TestFencedRejectsOtherStores(t *testing.T) {
	_, err := redislock.Fenced(t.Context(), memlock.New(), 1, "INCR", "x")
	wantError(t, "Fenced", err, driver.ErrUnsupported)
}
