package holdfast_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/jobs"
)

// Every host starts the hourly report, and package jobs lets only one of them run it.
func Example_runJobOnOneHost() {
	store := holdfasttest.New() // stands in for the store that the hosts share

	// The lock outlasts the job, so that a host whose clock is behind does not repeat it.
	hourly := jobs.Schedule{HoldAtLeast: 5 * time.Minute, Expect: time.Hour}

	for _, host := range []string{"web-1", "web-2"} {
		locks, err := holdfast.New(store, &holdfast.Options{Label: host})
		if err != nil {
			log.Fatal(err)
		}
		defer locks.Close()

		result, err := jobs.New(locks, nil).Do(context.Background(), "report", func(context.Context) error {
			fmt.Println(host, "sends the report")
			return nil
		}, hourly)
		if err != nil {
			fmt.Println(host, "has failed:", err)
		}
		if result.Skipped == jobs.Held {
			fmt.Println(host, "leaves it to", result.Holder)
		}
	}
	// Output:
	// web-1 sends the report
	// web-2 leaves it to web-1
}
