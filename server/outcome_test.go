package server

import (
	"context"
	"errors"
	"fmt"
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
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
)

// runnerBehindProxy returns a runner whose requests reach a daemon only if intercept returns 0. Otherwise they get the
// status that it returns. It must be called in a bubble.
func runnerBehindProxy(t *testing.T, intercept func(*http.Request) int) *once.Runner {
	locks := clientInBubble(t, behindProxy(newDaemon(t, newStore(), nil), intercept))
	results, err := once.ResultsOf(t.Context(), locks.Store())
	must(t, err)
	return &once.Runner{Locks: locks, Results: results}
}

func TestFinishOutlastsErrorsOfProxy(t *testing.T) {
	const seconds = 60
	for _, status := range []int{401, 403, 404, 410, 429, 502} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var failing atomic.Bool
				var failures atomic.Int64
				runner := runnerBehindProxy(t, func(r *http.Request) int {
					if !failing.Load() || !strings.HasPrefix(r.URL.Path, "/v1/results/") {
						return 0
					}
					failures.Add(1)
					return status
				})
				_, err := once.Do(t.Context(), runner, "k", func(context.Context) (bool, error) {
					failing.Store(true)
					time.AfterFunc(seconds*time.Second, func() { failing.Store(false) })
					return true, nil
				})
				must(t, err)
				if n := failures.Load(); n > seconds+5 {
					t.Errorf("%d requests in %d seconds, want about one a second", n, seconds)
				}
			})
		})
	}
}

// Only the first daemon recovers from the overload, which lasts for longer than the TTL.
func TestRunWithoutEffectKeepsItsLockDuringOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), nil)
		var overloaded, down atomic.Bool
		failSwaps := func(failing *atomic.Bool, status int) http.Handler {
			return behindProxy(d, func(r *http.Request) int {
				if failing.Load() && r.URL.Path == "/v1/results/swap" {
					return status
				}
				return 0
			})
		}
		locks := clientInBubble(t, failSwaps(&overloaded, 429), failSwaps(&down, 503), failSwaps(&down, 503))
		runner := &once.Runner{Locks: locks, AtMostOnce: true}
		done := make(chan error)
		go func() {
			_, err := once.Do(t.Context(), runner, "k", func(context.Context) (bool, error) {
				overloaded.Store(true)
				down.Store(true)
				return false, once.ErrNoEffect
			})
			done <- err
		}()

		time.Sleep(2*driver.DefaultTTL + time.Second)
		holders := d.get(200, "/v1/lock?name=once/k").Holders
		overloaded.Store(false)
		storetest.WantError(t, "Do", <-done, once.ErrNoEffect)
		equal(t, "holders during the overload", len(holders), 1)
		_, err := once.Do(t.Context(), runner, "k", func(context.Context) (bool, error) { return true, nil })
		must(t, err)
	})
}

func TestRunWhoseResultIsRejectedByProxyIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 1 << 20 // nginx's default
		runner := runnerBehindProxy(t, func(r *http.Request) int {
			if r.ContentLength > limit {
				return http.StatusRequestEntityTooLarge
			}
			return 0
		})
		work := func(context.Context) (string, error) { return strings.Repeat("x", limit), nil }
		result, err := once.Do(t.Context(), runner, "k", work)
		must(t, err)
		equal(t, "size of the result", len(result), limit)
		if _, err := once.Do(t.Context(), runner, "k", work); !errors.Is(err, once.ErrTooLarge) {
			t.Errorf("second call = %v, want ErrTooLarge", err)
		}
	})
}

// Otherwise a client that is still sending would see a broken connection instead of the refusal.
func TestBodyOfRefusedFinishIsDrained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDaemon(t, newStore(), nil)
		finish := func(body io.Reader) (status int) {
			w := httptest.NewRecorder()
			d.Handler().ServeHTTP(deadlineRecorder{w}, httptest.NewRequest("POST", "http://localhost/v1/once/finish", body))
			return w.Code
		}
		// Four stalled uploads of unknown length take the whole budget for large bodies.
		stalled, sender := io.Pipe()
		var uploads sync.WaitGroup
		defer uploads.Wait()
		defer sender.Close()
		for range 4 {
			uploads.Go(func() { finish(stalled) })
		}
		synctest.Wait()

		body := strings.NewReader(strings.Repeat(" ", 1<<20))
		equal(t, "status", finish(body), 503)
		equal(t, "unread bytes", body.Len(), 0)
	})
}
