package console

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

// queue makes n clients wait for a lock during d.
func (f *fixture) queue(name string, n int, d time.Duration) {
	f.hold("holder", name, d+time.Millisecond)
	for i := range n {
		f.hold(fmt.Sprint("waiter-", i), name, d)
	}
}

func TestRankingDoesNotDependOnAnOpenPage(t *testing.T) {
	for _, watched := range []bool{false, true} {
		run(t, func(f *fixture) {
			f.queue("a", 3, 45*time.Second)
			if watched {
				f.stream(45 * time.Second)
			} else {
				advance(45 * time.Second)
			}
			f.queue("b", 4, 100*time.Second)
			advance(100 * time.Second)
			f.get("overview").want(200, "Which lock has the longest queue? b ")
			c := f.monitor.Contention(monitor.ContentionWindow)
			for name, want := range map[string]float64{"a": 3 * 45. / 145, "b": 4 * 100. / 145} {
				if got := c.AverageWaiters(name); math.Abs(got-want) > 0.1 {
					t.Errorf("watched = %v: %s has %.2f waiters on average, want %.2f", watched, name, got, want)
				}
			}
		})
	}
}

func TestWatchingDoesNotMakeALockHot(t *testing.T) {
	run(t, func(f *fixture) {
		f.hold("holder", "a", time.Hour)
		advance(90 * time.Second)
		f.hold("waiter", "a", time.Hour)
		f.stream(29 * time.Second) // a quarter of the time, but most of the listings
		f.get("").want(200, "No problems found")
	})
}

func TestOutageDoesNotCountTowardTheAverage(t *testing.T) {
	run(t, func(f *fixture) {
		advance(time.Minute)
		f.store.SetDown(true)
		advance(5 * time.Minute)
		f.store.SetDown(false)
		f.queue("a", 2, time.Minute)
		advance(time.Minute)
		c := f.monitor.Contention(monitor.ContentionWindow)
		if got := c.AverageWaiters("a"); math.Abs(got-1) > 0.1 {
			t.Errorf("%.2f waiters on average, want 1", got)
		}
	})
}

func TestMinuteKeepsItsPeak(t *testing.T) {
	run(t, func(f *fixture) {
		f.queue("a", 30, 20*time.Second)
		advance(2 * time.Minute)
		if page := f.get("overview").want(200, "0 held, 0 waiting").text(); !strings.Contains(page, "–00:02 1 30") {
			t.Errorf("the table of holders and waiters lacks the peak: %s", page)
		}
	})
}

func TestWaitThatMayPredateAnInterruptionIsALowerBound(t *testing.T) {
	for name, interrupt := range map[string]func(*fixture){
		"restart": (*fixture).startReplica,
		"outage": func(f *fixture) {
			f.store.SetDown(true)
			advance(7 * time.Second)
			f.store.SetDown(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.hold("holder", "stuck", time.Hour)
				advance(5 * time.Minute)
				interrupt(f)
				advance(time.Second)
				f.hold("rejoined", "stuck", time.Hour)
				f.queue("new", 1, time.Hour)
				advance(14 * time.Second)
				f.hold("late", "stuck", time.Hour)
				f.get("lock?name=stuck").want(200, "the longest for at least 14s", "rejoined at least 14s", "late 0.0s")
				f.get("").want(200, "A wait may be longer than shown", " at least 14s new", " 1 14s").without("No problems")
				f.get("overview").want(200, "A wait may be longer than shown")
				advance(time.Minute)
				f.get("").want(200, "2 locks need attention", "the longest for at least 1m 14s")
			})
		})
	}
}
