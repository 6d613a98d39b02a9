package holdfast_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
)

// One request at a time changes an order. Another one waits briefly, and then tells its user to try again.
func Example_limitWaitInRequest() {
	locks, err := holdfast.New(holdfasttest.New(), nil) // or redislock.Open, pglock.Open, and so on
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	cancelOrder := func(ctx context.Context) {
		err := locks.Do(ctx, "orders/42", func(context.Context) error {
			fmt.Println("canceling the order")
			return nil
		}, holdfast.Wait(50*time.Millisecond))
		switch {
		case errors.Is(err, holdfast.ErrHeld):
			fmt.Println("the order is busy")
		case err != nil:
			fmt.Println(err)
		}
	}

	ctx := context.Background()
	otherRequest, err := locks.Acquire(ctx, "orders/42")
	if err != nil {
		log.Fatal(err)
	}
	cancelOrder(ctx)
	otherRequest.Release()
	cancelOrder(ctx)
	// Output:
	// the order is busy
	// canceling the order
}
