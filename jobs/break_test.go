package jobs_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/jobs"
)

func TestBreakingHungJobFreesItsPeriod(t *testing.T) {
	for name, timeout := range map[string]time.Duration{"Running": day, "AlreadyCanceled": time.Minute} {
		t.Run(name, func(t *testing.T) {
			simulateFleet(t, func(f *fleet, a, b *member) {
				ctx, cancel := context.WithTimeout(f.t.Context(), timeout)
				defer cancel()
				f.starts.Go(func() {
					_, err := a.Do(ctx, "report", func(context.Context) error {
						time.Sleep(time.Hour)
						return errBroken
					}, a.period)
					if err == nil {
						f.t.Error("the hung job has succeeded")
					}
				})
				time.Sleep(10 * time.Minute)
				f.store.Lose("shop/report")
				b.call(nil, succeed)
				b.skip(jobs.Done)
				f.starts.Wait()
				b.skip(jobs.Done)
			})
		})
	}
}

func TestBrokenJobThatFinishesCountsUnlessTakenOver(t *testing.T) {
	simulateFleet(t, func(f *fleet, a, b *member) {
		a.call(holdfast.ErrLost, func(context.Context) error {
			f.store.Lose("shop/report")
			time.Sleep(10 * time.Minute)
			return nil
		})
		b.skip(jobs.Done)
		f.wantRuns(0)
	})
}
