package fallback_test

import (
	"context"
	"fmt"
	"log"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/store/fallback"
)

func ExampleNew() {
	primary := holdfasttest.New()
	locks, err := holdfast.New(fallback.New(primary, fallback.None), nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	primary.SetDown(true)
	_ = locks.Do(context.Background(), "cache/refresh", func(ctx context.Context) error {
		if holdfast.FromContext(ctx).Class() == fallback.Unlocked {
			fmt.Println("running without a distributed lock")
		}
		return nil
	})
	// Output: running without a distributed lock
}
