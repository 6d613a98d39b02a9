package gocronlock_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/gocronlock"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/store/fallback"
)

type taskFunc func(job string, expect time.Duration, fn func(context.Context) error) gocron.Task

func TestRunsAreRecorded(t *testing.T) {
	for name, tt := range map[string]struct {
		setUp func(*testing.T, *holdfast.Client) (gocron.SchedulerOption, taskFunc)
		plain string // what is recorded for a task from gocron.NewTask
	}{
		"locker": {func(_ *testing.T, locks *holdfast.Client) (gocron.SchedulerOption, taskFunc) {
			locker := gocronlock.NewLocker(locks, 10*time.Second)
			return gocron.WithDistributedLocker(locker), locker.Task
		}, "ok ended"},
		"elector": {func(t *testing.T, locks *holdfast.Client) (gocron.SchedulerOption, taskFunc) {
			elector := gocronlock.NewElector(locks, "scheduler")
			t.Cleanup(func() { elector.Close() })
			return gocron.WithDistributedElector(elector), elector.Task
		}, "nothing"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fleet{t: t}
				store := holdfasttest.New()
				locks := storetest.NewClient(t, store, &holdfast.Options{Prefix: "shop/"})
				option, newTask := tt.setUp(t, locks)
				scheduler, err := gocron.NewScheduler(option)
				f.must(err)
				for job, task := range map[string]gocron.Task{
					"plain": gocron.NewTask(func() {}),
					"good":  newTask("good", period, func(context.Context) error { return nil }),
					"bad":   newTask("bad", period, func(context.Context) error { return errors.New("disk full") }),
					"stuck": newTask("stuck", period, func(ctx context.Context) error {
						<-ctx.Done()
						return ctx.Err()
					}),
				} {
					_, err := scheduler.NewJob(gocron.DurationJob(period), task, gocron.WithName(job))
					f.must(err)
				}
				want := func(name, want string) {
					t.Helper()
					got := "nothing"
					if job, err := jobs.New(locks, nil).Get(t.Context(), name); err == nil {
						got = fmt.Sprint(job.State, " ", job.Runs[0].Outcome)
					}
					if got != want {
						t.Errorf("job %s: recorded %s, want %s", name, got, want)
					}
				}

				scheduler.Start()
				time.Sleep(2*period + time.Second)
				want("plain", tt.plain)
				want("good", "ok succeeded")
				want("bad", "failing failed")
				want("stuck", "hung running")
				f.must(scheduler.Shutdown())
				time.Sleep(2 * period)
				want("good", "overdue succeeded")
				want("stuck", "overdue failed")
			})
		})
	}
}

func TestExpectationMustExceedMinimum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t}
		locks, err := holdfast.New(holdfasttest.New(), nil)
		f.must(err)
		defer locks.Close()
		locker := gocronlock.NewLocker(locks, 10*period)
		scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
		f.must(err)
		task := locker.Task("job", period, func(context.Context) error { return nil })
		_, err = scheduler.NewJob(gocron.DurationJob(period), task, gocron.WithName("job"))
		f.must(err)
		scheduler.Start()
		time.Sleep(period + time.Second)
		f.must(scheduler.Shutdown())

		job, err := jobs.New(locks, nil).Get(t.Context(), "job")
		f.must(err)
		if run := job.Runs[0]; !strings.Contains(run.Detail, "must exceed the minimum hold time") {
			t.Errorf("recorded %+v, want a failure that names the minimum", run)
		}
	})
}

func TestTaskSurvivesReuseOfItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := storetest.NewClient(t, holdfasttest.New(), nil)
		locker := gocronlock.NewLocker(locks, 10*time.Second)
		elector := gocronlock.NewElector(locks, "scheduler")
		defer elector.Close()
		for job, c := range map[string]struct {
			option  gocron.SchedulerOption
			newTask taskFunc
		}{
			"locked":  {gocron.WithDistributedLocker(locker), locker.Task},
			"elected": {gocron.WithDistributedElector(elector), elector.Task},
		} {
			name, overwrite := storetest.ReusedString(job)
			task := c.newTask(name, period, func(context.Context) error { return nil })
			overwrite()
			scheduler, err := gocron.NewScheduler(c.option)
			storetest.Must(t, err)
			_, err = scheduler.NewJob(gocron.DurationJob(period), task, gocron.WithName(job))
			storetest.Must(t, err)
			scheduler.Start()
			time.Sleep(period + time.Second)
			storetest.Must(t, scheduler.Shutdown())

			record, err := jobs.New(locks, nil).Get(t.Context(), job)
			if err != nil || record.Runs[0].Outcome != jobs.Succeeded {
				t.Errorf("the record of %s is %+v, %v; want a success", job, record, err)
			}
		}
	})
}

func TestMinimumThatEndsWithTheClientIsRefused(t *testing.T) {
	var isUp atomic.Bool
	open := func(context.Context) (driver.Store, error) {
		if !isUp.Swap(true) {
			return nil, driver.ErrUnavailable
		}
		return fallback.New(holdfasttest.New(), fallback.None), nil
	}
	lazy, err := holdfast.OpenLazy(t.Context(), open)
	storetest.Must(t, err)
	locks := storetest.NewClient(t, lazy, nil)
	for range 2 { // before and after the store has opened
		_, err := gocronlock.NewLocker(locks, time.Minute).Lock(t.Context(), "job")
		if !errors.Is(err, holdfast.ErrUnsupported) {
			t.Errorf("Lock returned %v, want a refusal", err)
		}
	}
	if job, err := jobs.New(locks, nil).Get(t.Context(), "job"); err != nil || job.State != jobs.Failing {
		t.Errorf("the job is %+v, %v; want it to be failing", job, err)
	}

	lock, err := gocronlock.NewLocker(locks, 0).Lock(t.Context(), "no minimum")
	storetest.Must(t, err)
	storetest.Must(t, lock.Unlock(t.Context()))
}
