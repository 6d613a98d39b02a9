package gocronlock_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/gocronlock"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

const (
	period = time.Minute
	skew   = 2 * time.Second
)

// A fleet runs real gocron schedulers on the fake clock of a synctest bubble.
type fleet struct {
	t     *testing.T
	store *holdfasttest.Store

	mu   sync.Mutex
	runs []int // the host of each run
}

func (f *fleet) must(err error) {
	f.t.Helper()
	storetest.Must(f.t, err)
}

func (f *fleet) client() *holdfast.Client {
	return storetest.NewClient(f.t, f.store, nil)
}

// start starts a scheduler with the named jobs. Its ticks are later than those of the previous host.
func (f *fleet) start(host int, option gocron.SchedulerOption, work func(), jobs ...string) {
	scheduler, err := gocron.NewScheduler(option, gocron.WithStopTimeout(time.Hour))
	f.must(err)
	task := gocron.NewTask(func() {
		f.mu.Lock()
		f.runs = append(f.runs, host)
		f.mu.Unlock()
		work()
	})
	firstTick := gocron.WithStartAt(gocron.WithStartDateTime(time.Now().Add(time.Duration(host+1) * skew)))
	for _, job := range jobs {
		_, err = scheduler.NewJob(gocron.DurationJob(period), task, gocron.WithName(job), firstTick)
		f.must(err)
	}
	scheduler.Start()
	f.t.Cleanup(func() { f.must(scheduler.Shutdown()) })
}

// wantRuns checks which hosts run a job during the next ticks.
func (f *fleet) wantRuns(ticks time.Duration, hosts ...int) {
	f.t.Helper()
	time.Sleep(ticks * period)
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.runs, hosts) {
		f.t.Errorf("jobs ran on hosts %v, want %v", f.runs, hosts)
	}
	f.runs = nil
}

func TestLocker(t *testing.T) {
	for name, tt := range map[string]struct {
		atLeast, work time.Duration
		want          []int
	}{
		"short job":  {10 * time.Second, time.Millisecond, []int{0, 0, 0, 0, 0}},
		"long job":   {10 * time.Second, 3 * period / 2, []int{0, 0, 0}},
		"no minimum": {0, time.Millisecond, slices.Repeat([]int{0, 1, 2}, 5)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fleet{t: t, store: holdfasttest.New()}
				for host := range 3 {
					locker := gocronlock.NewLocker(f.client(), tt.atLeast)
					f.start(host, gocron.WithDistributedLocker(locker), func() { time.Sleep(tt.work) }, "job")
				}
				f.wantRuns(5, tt.want...)
			})
		})
	}
}

func TestLockerRefusesMinimumThatNoStoreAccepts(t *testing.T) {
	defer func() {
		if err, _ := recover().(error); !errors.Is(err, holdfast.ErrInvalid) || !strings.Contains(err.Error(), "72h") {
			t.Errorf("NewLocker panicked with %v, want ErrInvalid with the value", err)
		}
	}()
	gocronlock.NewLocker(nil, 72*time.Hour)
}

func TestPauseDelaysRuns(t *testing.T) {
	for name, option := range map[string]func(*fleet) gocron.SchedulerOption{
		"locker": func(f *fleet) gocron.SchedulerOption {
			return gocron.WithDistributedLocker(gocronlock.NewLocker(f.client(), 10*time.Second))
		},
		"elector": func(f *fleet) gocron.SchedulerOption {
			elector := gocronlock.NewElector(f.client(), "scheduler")
			f.t.Cleanup(func() { f.must(elector.Close()) })
			return gocron.WithDistributedElector(elector)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fleet{t: t, store: holdfasttest.New()}
				f.store.Pause(40 * time.Second)
				for host := range 3 {
					f.start(host, option(f), func() {}, "first", "second")
				}
				time.Sleep(period)
				f.mu.Lock()
				defer f.mu.Unlock()
				if len(f.runs) != 2 {
					t.Errorf("jobs ran on hosts %v, want one run of each", f.runs)
				}
			})
		})
	}
}

func TestLockerRetriesOutage(t *testing.T) {
	const atLeast = 20 * time.Second
	for outage, want := range map[time.Duration]int{
		2*skew + atLeast/2 - time.Second: 1, // until every host has ticked, and the first has given up
		3*skew + atLeast/2 + time.Second: 0, // until all have given up
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &fleet{t: t, store: holdfasttest.New()}
			for host := range 3 {
				f.start(host, gocron.WithDistributedLocker(gocronlock.NewLocker(f.client(), atLeast)), func() {}, "job")
			}
			f.store.SetDown(true)
			time.Sleep(outage)
			f.store.SetDown(false)
			time.Sleep(period - outage)
			f.mu.Lock()
			defer f.mu.Unlock()
			if len(f.runs) != want {
				t.Errorf("after an outage of %v, the job ran on hosts %v, want %d runs", outage, f.runs, want)
			}
		})
	}
}

func TestLockerLeaseStopsHungTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, store: holdfasttest.New()}
		locker := gocronlock.NewLocker(f.client(), skew, holdfast.HoldAtMost(period/2))
		f.start(0, gocron.WithDistributedLocker(locker), func() { <-locker.Lease("job").Context().Done() }, "job")
		f.wantRuns(2, 0, 0)
		if locker.Lease("job") != nil {
			t.Error("Lease is not nil after the run")
		}
	})
}

func TestElector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, store: holdfasttest.New()}
		var electors []*gocronlock.Elector
		for host := range 3 {
			elector := gocronlock.NewElector(f.client(), "scheduler")
			t.Cleanup(func() { f.must(elector.Close()) })
			f.start(host, gocron.WithDistributedElector(elector), func() {}, "a", "b")
			electors = append(electors, elector)
		}
		f.wantRuns(5, make([]int, 10)...)

		f.must(electors[0].Close())
		f.wantRuns(1, 1, 1)

		f.store.SetDown(true)
		f.wantRuns(3, 1, 1) // the lease is still valid at the first tick
		if err := context.Cause(electors[1].Lease().Context()); !errors.Is(err, holdfast.ErrLost) {
			t.Errorf("the term ended with %v, want %v", err, holdfast.ErrLost)
		}
		f.store.SetDown(false)
		f.wantRuns(1, 1, 1)
	})
}
