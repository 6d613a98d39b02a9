package goredislock_test

import (
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/redislock/goredislock"
)

func TestRingIsRejected(t *testing.T) {
	ring := redis.NewRing(&redis.RingOptions{})
	defer ring.Close()
	s := goredislock.New(ring)
	defer s.Close()
	_, err := s.Acquire(t.Context(), &driver.Request{Name: "job", TTL: time.Minute, Limit: 1})
	if !errors.Is(err, driver.ErrUnsupported) {
		t.Errorf("Acquire = %v, want ErrUnsupported", err)
	}
}
