package server

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/jobs"
)

// A startJob function starts a job named "job", and returns an error unless that runs.
type startJob func(context.Context, *holdfast.Client) error

func startWithSchedule(s jobs.Schedule, opts ...holdfast.AcquireOption) startJob {
	return func(ctx context.Context, locks *holdfast.Client) error {
		result, err := jobs.New(locks, nil).Do(ctx, "job", func(context.Context) error { return nil }, s, opts...)
		if err == nil && !result.Ran {
			return holdfast.ErrHeld
		}
		return err
	}
}

// forEachKindOfJob runs test in a bubble for each way of starting a job. None of them retries for more than 3 seconds.
func forEachKindOfJob(t *testing.T, test func(*testing.T, startJob)) {
	for kind, start := range map[string]startJob{
		"minimum hold time": startWithSchedule(jobs.Schedule{HoldAtLeast: time.Second}),
		"period":            startWithSchedule(jobs.Schedule{OncePer: jobs.Day}, holdfast.Wait(0)),
		"scheduled lock": func(ctx context.Context, locks *holdfast.Client) error {
			return locks.Do(ctx, "job", func(context.Context) error { return nil }, holdfast.Scheduled(time.Second))
		},
	} {
		t.Run(kind, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, start) }) })
	}
}

// startBurst starts n calls for different locks, whose names begin with "burst/". The test's end cancels them.
func startBurst(t *testing.T, locks *holdfast.Client, n int, opts ...holdfast.AcquireOption) {
	var calls sync.WaitGroup
	t.Cleanup(calls.Wait)
	for i := range n {
		calls.Go(func() {
			_ = locks.Do(t.Context(), "burst/"+strconv.Itoa(i), func(context.Context) error { return nil }, opts...)
		})
	}
}

// delayBurst returns a store that takes the given time for the acquires of startBurst.
func delayBurst(delay time.Duration) driver.Store {
	store := storetest.BeforeAcquire(newStore(), func(ctx context.Context, r *driver.Request) error {
		if !strings.HasPrefix(r.Name, "burst/") {
			return nil
		}
		return sleep(ctx, delay)
	})
	return storetest.WithMemoryResults(store)
}

func TestJobDoesNotQueueBehindBurst(t *testing.T) {
	forEachKindOfJob(t, func(t *testing.T, start startJob) {
		locks := clientInBubble(t, newDaemon(t, delayBurst(2*time.Second), nil).Handler())
		startBurst(t, locks, 1500) // the client needs 24 seconds for these
		time.Sleep(100 * time.Millisecond)
		must(t, start(t.Context(), locks))
	})
}

func TestJobRunsWhileOtherCallsHangOnDeadShard(t *testing.T) {
	forEachKindOfJob(t, func(t *testing.T, start startJob) {
		// The proxy keeps these requests for longer than the daemon would.
		hangBurst := func(r *http.Request) int {
			body, _ := io.ReadAll(r.Body)
			r.Body = io.NopCloser(bytes.NewReader(body))
			if r.URL.Path == "/v1/acquire" && bytes.Contains(body, []byte("burst/")) {
				<-r.Context().Done()
				return http.StatusGatewayTimeout
			}
			return 0
		}
		locks := clientInBubble(t, behindProxy(newDaemon(t, newStore(), nil), hangBurst))
		startBurst(t, locks, 300)
		time.Sleep(100 * time.Millisecond)
		must(t, start(t.Context(), locks))
	})
}

func TestRetriesOnDeadShardLeaveRoomForTryLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := storetest.BeforeAcquire(newStore(), func(_ context.Context, r *driver.Request) error {
			if strings.HasPrefix(r.Name, "burst/") {
				return driver.ErrUnavailable
			}
			return nil
		})
		locks := clientInBubble(t, newDaemon(t, store, nil).Handler())
		startBurst(t, locks, 300)
		for range 5 {
			time.Sleep(time.Second)
			must(t, locks.Do(t.Context(), "healthy", func(context.Context) error { return nil }, holdfast.Wait(0)))
		}
	})
}

func TestJobOnSilentStoreMeetsOutage(t *testing.T) {
	forEachKindOfJob(t, func(t *testing.T, start startJob) {
		store := storetest.BeforeAcquire(newStore(), func(ctx context.Context, _ *driver.Request) error {
			return storetest.Hang(ctx)
		})
		locks := clientInBubble(t, newDaemon(t, storetest.WithMemoryResults(store), nil).Handler())
		startBurst(t, locks, 300)
		time.Sleep(100 * time.Millisecond)
		if err := start(t.Context(), locks); !holdfast.IsOutage(err) {
			t.Errorf("got %v, want an outage", err)
		}
	})
}
