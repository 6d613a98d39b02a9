package zklock_test

import (
	"context"
	"log"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/zklock"
)

func ExampleOpen() {
	ctx := context.Background()
	// All locks of the client share one session, so the TTL is chosen here.
	opts := &holdfast.Options{TTL: 30 * time.Second}
	locks, err := zklock.Open(ctx, "zookeeper://10.0.0.1,10.0.0.2,10.0.0.3", opts)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "nightly-report", func(context.Context) error {
		log.Print("only one process runs this at a time")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}
