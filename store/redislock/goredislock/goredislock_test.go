package goredislock_test

import (
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/redislock"
	"github.com/holdfast-go/holdfast/store/redislock/goredislock"
)

func TestRingIsRejected(t *testing.T) {
	ring := redis.NewRing(&redis.RingOptions{})
	defer ring.Close()
	if _, err := goredislock.New(ring); !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("New = %v, want ErrUnsupported", err)
	}
}

func TestGraceOptionHasRangeOfURLParameter(t *testing.T) {
	client := redis.NewClient(&redis.Options{})
	defer client.Close()
	storetest.WantGraceRange(t, func(period time.Duration) (driver.Store, error) {
		return goredislock.New(client, redislock.Grace(period))
	})
}
