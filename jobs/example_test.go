package jobs_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/jobs"
)

var (
	ctx        context.Context
	locks      *holdfast.Client
	sendReport func(context.Context) error
)

func ExampleRegistry_Do() {
	registry := jobs.New(locks, nil)
	err := registry.Do(ctx, "report", 24*time.Hour, sendReport, holdfast.Scheduled(time.Minute))
	if err != nil && !errors.Is(err, holdfast.ErrHeld) { // with ErrHeld, another host runs it
		log.Print(err)
	}
}

func ExampleRegistry_DoOnce() {
	// Schedule this on every host, several times a day.
	err := jobs.New(locks, nil).DoOnce(ctx, "report", jobs.Period{Unit: jobs.Day, Zone: time.UTC}, sendReport)
	if err != nil && !errors.Is(err, jobs.ErrDone) && !errors.Is(err, holdfast.ErrHeld) {
		log.Print(err)
	}
}

func ExampleRegistry_List() {
	for job, err := range jobs.New(locks, nil).List(ctx, "") {
		if err != nil {
			log.Fatal(err)
		}
		if job.State.NeedsAttention() {
			fmt.Println(job.Name, "is", job.State)
		}
	}
}
