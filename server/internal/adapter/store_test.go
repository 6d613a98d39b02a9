package adapter

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestRetryRecoversInterruptedAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &storetest.Fake{Store: memlock.New()}
		slow.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
			defer time.Sleep(time.Second) // delays only the response
			return slow.Store.Acquire(ctx, r)
		}
		s := New(slow)
		defer s.Close()
		r := &driver.Request{Name: "job", Owner: driver.NewOwner(), TTL: time.Minute, Limit: 1}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, err := s.Acquire(ctx, r); err == nil {
			t.Fatal("the first attempt was not interrupted")
		}
		if _, err := s.Acquire(t.Context(), r); err != nil {
			t.Errorf("retry = %v, want the first attempt's grant", err)
		}
	})
}
