package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
)

func TestSkewedSchedulersRunEachTickOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := holdfasttest.New()
		var runs atomic.Int32
		for _, second := range []int{1, 3, 10} {
			locks, err := holdfast.New(store, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer locks.Close()
			job := exclusive(t.Context(), locks, "report", func(context.Context) error {
				runs.Add(1)
				return nil
			})
			scheduler := cron.New(cron.WithSeconds())
			if _, err := scheduler.AddFunc(fmt.Sprintf("%d * * * * *", second), job); err != nil {
				t.Fatal(err)
			}
			scheduler.Start()
			defer scheduler.Stop()
		}
		store.SetDown(true) // during the first tick of every host
		time.Sleep(15 * time.Second)
		store.SetDown(false)
		time.Sleep(5*time.Minute - 15*time.Second)
		if got := runs.Load(); got != 5 {
			t.Errorf("the job ran %d times in 5 ticks", got)
		}
	})
}
