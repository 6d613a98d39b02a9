//go:build integration

package migration

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/redislock"
)

func newService(t *testing.T, server *redistest.Server) *service {
	t.Helper()
	locks, err := redislock.Open(t.Context(), server.URL(), nil)
	if err != nil {
		t.Fatal(err)
	}
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	t.Cleanup(func() {
		locks.Close()
		client.Close()
	})
	return &service{redsync.New(goredis.NewPool(client)), locks}
}

func TestOnlyAdjacentVersionsExcludeEachOther(t *testing.T) {
	server, err := redistest.Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	versions := []func(*service, context.Context, string, func(context.Context) error) error{
		(*service).withOldLock, (*service).withBothLocks, (*service).withNewLock,
	}
	for i, first := range versions {
		for j, second := range versions {
			t.Run(fmt.Sprintf("%d then %d", i, j), func(t *testing.T) {
				t.Parallel()
				wantOverlap, window := false, 500*time.Millisecond
				if max(i-j, j-i) == 2 {
					wantOverlap, window = true, time.Minute
				}
				holder, contender := newService(t, server), newService(t, server)
				finished := make(chan error, 1)
				entered := make(chan struct{})
				overlap := false
				err := first(holder, t.Context(), t.Name(), func(context.Context) error {
					go func() {
						finished <- second(contender, t.Context(), t.Name(), func(context.Context) error {
							close(entered)
							return nil
						})
					}()
					select {
					case <-entered:
						overlap = true
					case <-time.After(window):
					}
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
				if err := <-finished; err != nil || overlap != wantOverlap {
					t.Errorf("overlap = %t, error %v; want %t and no error", overlap, err, wantOverlap)
				}
			})
		}
	}
}
