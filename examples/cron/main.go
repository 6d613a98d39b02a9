// Cron schedules a job with robfig/cron. However many copies are running, the job runs once a minute.
//
//	go run ./examples/cron redis://127.0.0.1:6379
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/store/redislock"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: cron REDIS_URL")
	}
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(url string) error {
	// A deployment sends SIGTERM. A process that it kills releases nothing, and others may have to wait out the TTL.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	locks, err := redislock.Open(ctx, url, nil)
	if err != nil {
		return err
	}
	defer func() { _ = locks.Close() }()

	scheduler := cron.New()
	_, err = scheduler.AddFunc("* * * * *", exclusive(ctx, locks, "report", func(context.Context) error {
		log.Print("sending the report")
		return nil
	}))
	if err != nil {
		return err
	}
	scheduler.Start()
	<-ctx.Done()
	<-scheduler.Stop().Done()
	return nil
}

// exclusive returns a function that runs job, unless another host is running it or has just done so. The
// hosts' clocks may differ by up to 10 seconds, and the job still runs if the store is back within that time.
//
// Each run is recorded with the expectation of one a minute, so "holdfast jobs" reports the job if it stops running.
func exclusive(ctx context.Context, locks *holdfast.Client, name string, job func(context.Context) error) func() {
	registry := jobs.New(locks, nil)
	schedule := jobs.Schedule{HoldAtLeast: 20 * time.Second, HoldAtMost: time.Hour, Expect: time.Minute}
	return func() {
		if _, err := registry.Do(ctx, name, job, schedule); err != nil {
			log.Printf("%s: %v", name, err)
		}
	}
}
