package helper

import (
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/jobs"
)

// scanSlowly has the store list n locks in descending order, each twice and after the given delay, and then a pause.
func (a *app) scanSlowly(n int, delay time.Duration) {
	a.faults.ListFunc = func(ctx context.Context, _ string, _ bool) iter.Seq2[driver.LockInfo, error] {
		return func(yield func(driver.LockInfo, error) bool) {
			for i := 2*n - 1; i >= 0; i-- {
				retry.Sleep(ctx, delay)
				if !yield(driver.LockInfo{Name: fmt.Sprintf("%04d", i/2)}, ctx.Err()) {
					return
				}
			}
			yield(driver.LockInfo{Pause: &driver.PausedError{Reason: "a restart"}}, nil)
		}
	}
}

func TestListingHasTheFirstNamesAndThePause(t *testing.T) {
	for held, more := range map[int]bool{1000: false, 1001: true, 5000: true} {
		run(t, nil, func(a *app) {
			a.scanSlowly(held, 0)
			done := a.succeed(a.call("list_locks", ""))
			if len(done.Locks) != 1000 || done.More != more || done.Paused == nil {
				a.Fatalf("got %d of %d locks, more = %v, paused = %v", len(done.Locks), held, done.More, done.Paused)
			}
			for i, lock := range done.Locks {
				if lock.Name != fmt.Sprintf("%04d", i) {
					a.Fatalf("lock %d has the name %q", i, lock.Name)
				}
			}
		})
	}
}

func TestSlowListingDelaysNoRenewal(t *testing.T) {
	run(t, nil, func(a *app) {
		a.scanSlowly(60, time.Second)
		held := a.hold("lock", "a")
		listing := a.call("list_locks", "")
		for range 9 {
			if left := a.left(a.expect(held, "extended")); left < ttl-time.Second {
				a.Errorf("a renewal arrived with %v left", left)
			}
		}
		a.expectNothing(listing)
		a.succeed(listing)
		a.end(held)
	})
}

// On Redis, a renewal shares its connection with the scans, and so waits for a page of each.
func TestBurstOfListingsCostsNoLease(t *testing.T) {
	run(t, nil, func(a *app) {
		connection := make(chan struct{}, 1)
		use := func(d time.Duration) {
			connection <- struct{}{}
			time.Sleep(d)
			<-connection
		}
		a.faults.ListFunc = func(context.Context, string, bool) iter.Seq2[driver.LockInfo, error] {
			return func(func(driver.LockInfo, error) bool) { use(200 * time.Millisecond) }
		}
		a.results.ScanFunc = func(context.Context, string) iter.Seq2[driver.ResultEntry, error] {
			return func(func(driver.ResultEntry, error) bool) { use(200 * time.Millisecond) }
		}
		a.faults.RenewFunc = func(ctx context.Context, holds []*driver.Hold) []error {
			use(0)
			return a.store.Renew(ctx, holds)
		}

		held := a.hold("lock", "a")
		var listings []int64
		for range 300 {
			listings = append(listings, a.call("list_locks", ""), a.call("list_jobs", ""))
		}
		for _, id := range listings {
			a.succeed(id)
		}
		a.end(held)
	})
}

func TestListingThatOutlastsTheTimeoutIsAnOutageOnlyIfTheStoreIsSilent(t *testing.T) {
	for delay, want := range map[time.Duration]string{timeout / 3: "unavailable/refused", time.Hour: "unavailable"} {
		run(t, withTimeout, func(a *app) {
			a.scanSlowly(10, delay)
			a.openStores()
			a.fail(a.call("list_locks", ""), want, "timeout of 200ms")
		})
	}
}

func TestListingOfJobsThatFailsIsNotEmpty(t *testing.T) {
	run(t, nil, func(a *app) {
		a.results.ScanFunc = func(context.Context, string) iter.Seq2[driver.ResultEntry, error] {
			return func(yield func(driver.ResultEntry, error) bool) { yield(driver.ResultEntry{}, driver.ErrUnavailable) }
		}
		a.fail(a.call("list_jobs", ""), "unavailable", "")
	})
}

func TestBadListingNamesTheValue(t *testing.T) {
	run(t, nil, func(a *app) {
		for _, op := range []string{"list_locks", "list_jobs"} {
			a.fail(a.call(op, "", fields{"limit": 10_001}), "invalid", "limit 10001")
			a.fail(a.call(op, "", fields{"prefix": "\n"}), "invalid", "prefix")
		}
	})
}

func TestListedJobHasItsLatestRunAndSuccess(t *testing.T) {
	run(t, nil, func(a *app) {
		a.end(a.hold("job", "report", hourly))
		succeeded := time.Now()
		time.Sleep(time.Hour)
		id := a.hold("job", "report", hourly)
		started := time.Now()
		time.Sleep(time.Second)
		a.end(id, fields{"error": "boom"})

		want := []jobInfo{{
			Name: "report", State: jobs.Failing, LastSuccess: succeeded.UnixMilli(),
			Started: started.UnixMilli(), Duration: 1000, Outcome: jobs.Failed, Label: "app", Detail: "boom",
		}}
		if got := a.succeed(a.call("list_jobs", "")).Jobs; !slices.Equal(got, want) {
			a.Errorf("jobs = %+v, want %+v", got, want)
		}
	})
}

// The application needs a while for each long line, so its leases could expire behind a backlog of them.
func TestRenewalOvertakesQueuedListings(t *testing.T) {
	reader, writer := io.Pipe()
	out := newOutput(writer)
	const listings = 10
	for range listings {
		out.send(&event{Event: "done", Locks: make([]wire.Lock, defaultListLimit)})
	}
	out.send(&event{Event: "extended"})
	go func() {
		out.close()
		writer.Close()
	}()

	text, err := io.ReadAll(reader)
	must(t, err)
	lines := slices.Collect(strings.Lines(string(text)))
	position := slices.Index(lines, `{"event":"extended"}`+"\n")
	if position > 1 || len(lines) != listings+1 {
		t.Errorf("the renewal is line %d of %d, want it behind at most one of the listings", position+1, len(lines))
	}
}
