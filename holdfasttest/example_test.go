package holdfasttest_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
)

func ExampleStore_Hold() {
	store := holdfasttest.New()
	locks, _ := holdfast.New(store, nil)
	defer locks.Close()

	store.Hold("import")
	err := locks.Do(context.Background(), "import", func(context.Context) error { return nil }, holdfast.Wait(0))
	fmt.Println(errors.Is(err, holdfast.ErrHeld))
	// Output: true
}

func ExampleStore_Lose() {
	store := holdfasttest.New()
	locks, _ := holdfast.New(store, &holdfast.Options{TTL: time.Second})
	defer locks.Close()

	err := locks.Do(context.Background(), "import", func(ctx context.Context) error {
		store.Lose("import")
		<-ctx.Done() // the next renewal detects the loss
		return ctx.Err()
	})
	fmt.Println(errors.Is(err, holdfast.ErrLost))
	// Output: true
}
