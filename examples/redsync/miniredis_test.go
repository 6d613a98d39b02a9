package migration

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/redislock"
	"github.com/holdfast-go/holdfast/store/redislock/goredislock"
)

// The tests of a program that has used redsync often run on miniredis.
func TestMiniredisIsRejectedWithARemedy(t *testing.T) {
	var addrs []string
	for range 3 {
		addrs = append(addrs, miniredis.RunT(t).Addr())
	}
	wantRemedy := func(name string, err error) {
		t.Helper()
		if !errors.Is(err, holdfast.ErrUnsupported) || !strings.Contains(err.Error(), "memlock") {
			t.Errorf("%s: got %v, want an ErrUnsupported that names memlock", name, err)
		}
	}

	urls := []string{"redis://" + addrs[0], "redis+cluster://" + addrs[0], "redlock://" + strings.Join(addrs, ",")}
	for _, url := range urls {
		_, err := redislock.Open(t.Context(), url, nil)
		wantRemedy(url, err)
	}

	for name, client := range map[string]redis.UniversalClient{
		"go-redis":         redis.NewClient(&redis.Options{Addr: addrs[0]}),
		"go-redis Cluster": redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs[:1]}),
	} {
		t.Cleanup(func() { client.Close() })
		store, err := goredislock.New(client)
		if err != nil {
			t.Fatal(err)
		}
		locks, err := holdfast.New(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { locks.Close() })
		wantRemedy(name, locks.Do(t.Context(), "a", func(context.Context) error { return nil }, holdfast.Wait(0)))
	}
}
