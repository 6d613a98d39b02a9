package daemonlock_test

import (
	"context"
	"fmt"
	"log"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := daemonlock.Open(ctx, "holdfasts://locks1,locks2,locks3?password_env=HOLDFAST_ACCESS_TOKEN", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "orders/42", func(ctx context.Context) error {
		fmt.Println("fencing token:", holdfast.FromContext(ctx).Token())
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}
