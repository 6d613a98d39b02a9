package jobs_test

import (
	"fmt"

	"github.com/holdfast-go/holdfast/jobs"
)

func ExampleResult_String() {
	fmt.Println(jobs.Result{Ran: true})
	fmt.Println(jobs.Result{Skipped: jobs.Done})
	fmt.Println(jobs.Result{Skipped: jobs.Held, Lock: "report"})
	fmt.Println(jobs.Result{Skipped: jobs.Held, Lock: "report", Holder: "web1/shop[1435]"})
	fmt.Println(jobs.Result{})
	// Output:
	// ran
	// skipped: already succeeded
	// skipped: held by another run
	// skipped: held by another run (web1/shop[1435])
	// not started
}
