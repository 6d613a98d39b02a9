package holdfast_test

import (
	"context"
	"fmt"
	"log"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
)

// List shows who holds each lock, as "holdfast ls" does.
func Example_seeWhatIsRunning() {
	ctx := context.Background()
	locks, err := holdfast.New(holdfasttest.New(), &holdfast.Options{Label: "web-1"})
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
	lease, err := locks.Acquire(ctx, "invoices/2026-12")
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Release()

	for lock, err := range locks.List(ctx, "invoices/") {
		if err != nil {
			fmt.Println(err)
			return
		}
		for _, holder := range lock.Holders {
			fmt.Println(lock.Name, "is held by", holder.Label)
		}
	}
	// Output: invoices/2026-12 is held by web-1
}
