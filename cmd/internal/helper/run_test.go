package helper

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
)

var (
	hourly  = fields{"hold_at_least_ms": 300_000}
	retried = fields{"retry": true}
	daily   = fields{"once_per": "day", "at_ms": time.Date(2027, 3, 28, 23, 30, 0, 0, time.UTC).UnixMilli()}
)

func TestOnceStoresItsResultVerbatim(t *testing.T) {
	run(t, nil, func(a *app) {
		const result = `{"html":"<p>&</p>","n":12345678901234567890}`
		digest := sha256.Sum256([]byte("payload"))
		payload := fields{"payload_sha256": hex.EncodeToString(digest[:])}
		id := a.hold("once", "k", payload)
		a.write(fmt.Sprintf(`{"op":"end","id":%d,"result":%s}`+"\n", id, result))
		if a.succeed(id).Replayed {
			a.Error("the first call was a replay")
		}
		if done := a.succeed(a.call("once", "k", payload)); !done.Replayed || string(done.Result) != result {
			a.Errorf("done = %+v, want a replay of %s", done, result)
		}

		runner := &once.Runner{Locks: a.other}
		never := func(context.Context) (fields, error) { return nil, errWorkFailed }
		got, err := once.Do(a.Context(), runner.WithPayload([]byte("payload")), "k", never)
		if err != nil || got["html"] != "<p>&</p>" {
			a.Errorf("Go got %v, %v; want the result", got, err)
		}
		a.fail(a.call("once", "k", fields{"payload_sha256": strings.Repeat("0", 64)}), "conflict/mismatch", "")
		a.succeed(a.call("forget", "k"))
		a.hold("once", "k")
	})
}

func TestOnceOutcomes(t *testing.T) {
	run(t, nil, func(a *app) {
		atMostOnce := fields{"at_most_once": true}
		a.end(a.hold("once", "nothing"))
		if done := a.succeed(a.call("once", "nothing")); string(done.Result) != "null" {
			a.Errorf("result = %s, want null", done.Result)
		}

		a.end(a.hold("once", "failed"), fields{"error": "boom"})
		id := a.call("once", "failed")
		if grant := a.expect(id, "granted"); grant.Interruptions != 1 || grant.Name != "once/failed" {
			a.Errorf("grant = %+v, want one interruption", grant)
		}
		a.end(id, fields{"error": ""})
		a.fail(a.call("once", "failed", atMostOnce), "conflict/interrupted", "")

		a.end(a.hold("once", "no effect", atMostOnce), fields{"error": "boom", "no_effect": true})
		a.hold("once", "no effect", atMostOnce)

		a.results.MaxValueSizeFunc = func() int { return 4096 }
		a.end(a.hold("once", "large"), fields{"result": strings.Repeat("x", 8192)})
		a.fail(a.call("once", "large"), "conflict/too_large", "")

		a.end(a.hold("once", "unencodable"), fields{"unencodable": true})
		a.fail(a.call("once", "unencodable"), "conflict/unencodable", "")
	})
}

func TestOnceIsRenewedWhileItsResultCannotBeStored(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("once", "k")
		a.results.CompareAndSwapFunc = func(context.Context, string, string, string, time.Duration) (bool, error) {
			return false, driver.ErrUnavailable
		}
		a.send("end", fields{"id": id, "result": 1})
		for time.Since(a.start) < 2*ttl {
			a.expect(id, "extended")
		}
		if log := a.expect(0, "log"); log.Client != 1 || !strings.Contains(log.Message, "cannot record") {
			a.Errorf("log = %+v, want the client's warning", log)
		}
		a.fail(id, "not_recorded", "the work ran, but that could not be recorded")
	})
}

func TestRunThatLosesItsLockBeforeItBegins(t *testing.T) {
	run(t, nil, func(a *app) {
		a.results.CompareAndSwapFunc = func(ctx context.Context, key, old, value string, d time.Duration) (bool, error) {
			a.store.Lose(key)
			time.Sleep(ttl / 2)
			return a.results.ResultStore.CompareAndSwap(ctx, key, old, value, d)
		}
		a.fail(a.call("once", "k"), "unavailable/refused", "too late")
		a.fail(a.call("job", "daily", daily), "lost", "")
	})
}

func TestJobRunsOrIsSkipped(t *testing.T) {
	run(t, nil, func(a *app) {
		a.end(a.hold("job", "hourly", hourly), fields{"error": "boom"})
		a.fail(a.call("job", "hourly", hourly, a.openClient(2, fields{"label": "other"})), "held", `"hourly"`)
		job, err := jobs.New(a.other, nil).Get(a.Context(), "hourly")
		must(a, err)
		if run := job.Runs[0]; run.Outcome != jobs.Failed || run.Detail != "boom" {
			a.Errorf("run = %+v, want the work's failure", run)
		}

		inBerlin := fields{"utc_offset_s": 7200}
		a.end(a.hold("job", "daily", daily, inBerlin))
		done := a.succeed(a.call("job", "daily", daily, inBerlin))
		if !done.Replayed || done.Name != "jobs/daily/2027-03-29" {
			a.Errorf("done = %+v, want a skip with the period's key", done)
		}
		a.fail(a.call("job", "neither"), "invalid", "HoldAtLeast")
	})
}

func TestRetryOfAJobIsNoSkipAfterAFailure(t *testing.T) {
	run(t, nil, func(a *app) {
		a.end(a.hold("job", "failed", hourly), fields{"error": "boom"})
		a.fail(a.call("job", "failed", hourly), "other", "once per period instead; that run failed with: boom")
		elsewhere := a.openClient(2, fields{"label": "other"})
		a.fail(a.call("job", "failed", hourly, elsewhere, retried), "other", `job "failed": the minimum hold time`)
		a.fail(a.call("job", "failed", hourly, elsewhere), "held", "")

		a.end(a.hold("job", "succeeded", hourly))
		a.fail(a.call("job", "succeeded", hourly, retried), "held", "")

		running := a.hold("job", "running", hourly)
		a.fail(a.call("job", "running", hourly, retried), "held", "")

		early := a.call("job", "running", hourly, retried)
		time.Sleep(time.Second)
		a.end(running, fields{"error": "boom"})
		a.fail(early, "other", "blocks this retry")
	})
}

func TestRetryWaitsForTheRecordOfTheRunThatHasTheLock(t *testing.T) {
	run(t, nil, func(a *app) {
		a.results.CompareAndSwapFunc = func(ctx context.Context, key, old, value string, d time.Duration) (bool, error) {
			time.Sleep(time.Second)
			return a.results.ResultStore.CompareAndSwap(ctx, key, old, value, d)
		}
		// At first the job has no record, and then it has that of an earlier failure.
		for range 2 {
			running := a.hold("job", "report", hourly)
			a.fail(a.call("job", "report", hourly, retried), "held", "")
			a.end(running, fields{"error": "boom"})
			time.Sleep(6 * time.Minute)
		}
	})
}

func TestRetryIsNoSkipOnAStoreWithoutRecords(t *testing.T) {
	run(t, nil, func(a *app) {
		a.open = func(context.Context, string, time.Duration) (holdfast.Store, error) { return a.faults, nil }
		a.holdElsewhere("report")
		a.takes(0, func() { a.fail(a.call("job", "report", hourly, retried), "other", "blocks this retry") })
	})
}

func TestLateStartOfAJobIsRefused(t *testing.T) {
	minimum := fields{"hold_at_least_ms": 8000}
	for op, options := range map[string]fields{"job": nil, "lock": shedLock} {
		run(t, nil, func(a *app) {
			open := a.open
			a.open = func(ctx context.Context, url string, ttl time.Duration) (holdfast.Store, error) {
				time.Sleep(9 * time.Second)
				return open(ctx, url, ttl)
			}
			f := a.fail(a.call(op, "report", options, minimum), "unavailable/refused", "too late: it was due 9s ago")
			if !strings.Contains(f.Message, "raise the minimum hold time of 8s") {
				a.Errorf("message = %q, want the remedy", f.Message)
			}

			// These were delayed in the application.
			a.fail(a.call(op, "report", options, minimum, fields{"now_ms": a.now() - 9000}), "unavailable/refused", "too late")
			a.end(a.hold(op, "report", options, minimum, fields{"now_ms": a.now() - 3900}))
		})
	}
}

func TestResetEmptiesTheFake(t *testing.T) {
	run(t, fields{"fake": true, "prefix": "shop/"}, func(a *app) {
		for range 2 {
			a.end(a.hold("job", "hourly", hourly))
			a.end(a.hold("job", "daily", daily))
			a.end(a.hold("once", "payment"), fields{"result": 1})
			held := a.hold("lock", "leaked", fields{"wait_ms": 0})
			a.succeed(a.call("reset", ""))
			if events := a.pending(held); len(events) != 1 || !events[0].Lost {
				a.Fatalf("events = %+v, want the loss before the end of the reset", events)
			}
			a.send("end", fields{"id": held})
		}
	})
}

func TestResetForgetsAFailedJob(t *testing.T) {
	run(t, fields{"fake": true}, func(a *app) {
		a.end(a.hold("job", "report", hourly), fields{"error": "boom"})
		a.succeed(a.call("reset", ""))
		a.hold("lock", "report") // as a test of the skip would
		a.fail(a.call("job", "report", hourly), "held", "")
	})
}

func TestSlowRecordOfAJobSurvivesTheExit(t *testing.T) {
	run(t, nil, func(a *app) {
		a.results.LoadFunc = func(ctx context.Context, key string) (string, error) {
			time.Sleep(2 * time.Second)
			if a.faults.Closes.Load() > 0 {
				return "", holdfast.ErrClosed
			}
			return a.results.ResultStore.Load(ctx, key)
		}
		a.end(a.hold("job", "hourly", hourly))
		a.exit()
		job, err := jobs.New(a.other, nil).Get(a.Context(), "hourly")
		if err != nil || job.Runs[0].Outcome != jobs.Succeeded {
			a.Errorf("job = %+v, %v; want a success", job, err)
		}
	})
}

func TestJobWhoseWaitIsCutShortIsNoSkip(t *testing.T) {
	run(t, nil, func(a *app) {
		a.holdElsewhere("daily")
		id := a.call("job", "daily", daily)
		a.expectLock("daily", 1, 1)
		a.send("cancel", fields{"id": id})
		a.fail(id, "unavailable/refused", "")
	})
}

func TestJobThatLosesItsPeriodKeepsItsLock(t *testing.T) {
	run(t, nil, func(a *app) {
		id := a.hold("job", "daily", daily)
		a.store.Lose("once/jobs/daily/2027-03-28")
		if stop := a.expect(id, "stop"); stop.Lost || !strings.Contains(stop.Error.Message, "period") {
			a.Errorf("stop = %+v with %+v, want only the period to be lost", stop, stop.Error)
		}
		a.expect(id, "extended")
		a.expectLock("daily", 1, 0)
	})
}
