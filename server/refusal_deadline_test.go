package server

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
)

func TestRefusalAtDeadlineAfterDroppedConnectionIsNoOutage(t *testing.T) {
	for code, late := range map[string]error{
		"refused": driver.ErrRefused, "denied": driver.ErrDenied, "paused": &driver.PausedError{Reason: "test"},
	} {
		for _, waitMillis := range []int{0, 1000, 10000} {
			synctest.Test(t, func(t *testing.T) {
				var called atomic.Bool
				store := storetest.BeforeAcquire(newStore(), func(ctx context.Context, r *driver.Request) error {
					if r.Name != "job" {
						return nil
					}
					if !called.Swap(true) {
						return driver.ErrUnavailable
					}
					<-ctx.Done()
					return late
				})
				d := newDaemon(t, store, nil)
				refusal := d.post(http.StatusServiceUnavailable, "/v1/acquire", `{"name":"job","wait_ms":%d}`, waitMillis)
				equal(t, "code", refusal.Code, code)
			})
		}
	}
}

// slowlyFailingResults takes a while to fail each write of the key "k".
type slowlyFailingResults struct {
	once.ResultStore
	err error
}

func (r slowlyFailingResults) CompareAndSwap(
	ctx context.Context, key, old, value string, ttl time.Duration,
) (bool, error) {
	if key != "k" {
		return r.ResultStore.CompareAndSwap(ctx, key, old, value, ttl)
	}
	retry.Sleep(ctx, 100*time.Millisecond)
	return false, r.err
}

func TestLargeRequestsBehindRefusedOnesReportNoOutage(t *testing.T) {
	for _, failure := range []error{driver.ErrRefused, driver.ErrDenied, driver.ErrUnsupported} {
		synctest.Test(t, func(t *testing.T) {
			store := newStore()
			store.results = slowlyFailingResults{store.results, failure}
			d := newDaemon(t, store, nil)
			var crowd sync.WaitGroup
			for range 200 {
				crowd.Go(func() {
					// Without a length, a body counts as the largest possible one.
					body := io.MultiReader(strings.NewReader(`{"key":"k","value":"dg==","ttl_ms":60000}`))
					w := httptest.NewRecorder()
					d.Handler().ServeHTTP(deadlineRecorder{w}, httptest.NewRequest("POST", "http://localhost/v1/results/swap", body))
					outage := w.Code == http.StatusServiceUnavailable && !strings.Contains(w.Body.String(), `"code"`)
					if outage || w.Code < http.StatusTooManyRequests {
						t.Errorf("after %v, the status is %d: %s", failure, w.Code, w.Body)
					}
				})
			}
			crowd.Wait()
		})
	}
}
