package quorum_test

import (
	"context"
	"fmt"
	"log"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/memlock"
	"github.com/holdfast-go/holdfast/store/quorum"
)

func ExampleNew() {
	ctx := context.Background()
	store, err := quorum.New(ctx, memlock.New(), memlock.New(), memlock.New())
	if err != nil {
		log.Fatal(err)
	}
	locks, err := holdfast.New(store, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "nightly-report", func(context.Context) error {
		fmt.Println("a majority granted the lock")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
	// Output: a majority granted the lock
}
