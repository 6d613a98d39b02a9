package gocronlock_test

import (
	"context"
	"log"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/gocronlock"
)

var (
	locks      *holdfast.Client
	sendReport func(context.Context) error
)

func ExampleNewLocker() {
	locker := gocronlock.NewLocker(locks, 20*time.Second, holdfast.HoldAtMost(time.Hour))
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
	if err != nil {
		log.Fatal(err)
	}
	task := locker.Task("report", 24*time.Hour, sendReport)
	if _, err := scheduler.NewJob(gocron.CronJob("0 3 * * *", false), task, gocron.WithName("report")); err != nil {
		log.Fatal(err)
	}
	scheduler.Start()
	defer scheduler.Shutdown()
}

func ExampleNewElector() {
	elector := gocronlock.NewElector(locks, "scheduler")
	defer elector.Close()
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(elector))
	if err != nil {
		log.Print(err)
		return
	}
	scheduler.Start()
	defer scheduler.Shutdown()
}
