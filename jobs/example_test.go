package jobs_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/jobs"
)

var (
	ctx        context.Context
	locks      *holdfast.Client
	sendReport func(context.Context) error
)

func ExampleRegistry_Do() {
	store := holdfasttest.New()
	hourly := jobs.Schedule{HoldAtLeast: 5 * time.Minute, Expect: time.Hour}

	for _, host := range []string{"web-1", "web-2"} {
		locks, _ := holdfast.New(store, &holdfast.Options{Label: host})
		result, err := jobs.New(locks, nil).Do(context.Background(), "report", func(context.Context) error {
			fmt.Println(host, "sends the report")
			return nil
		}, hourly)
		if err != nil {
			log.Print(err)
		}
		if result.Skipped == jobs.Held {
			fmt.Println(host, "leaves it to", result.Holder)
		}
		locks.Close()
	}
	// Output:
	// web-1 sends the report
	// web-2 leaves it to web-1
}

func ExampleRegistry_Do_oncePerDay() {
	// Schedule this on every host, several times a day.
	_, err := jobs.New(locks, nil).Do(ctx, "report", sendReport, jobs.Schedule{OncePer: jobs.Day, Zone: time.UTC})
	if err != nil {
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
