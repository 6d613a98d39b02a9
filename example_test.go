package holdfast_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func Example() {
	ctx := context.Background()
	locks, err := holdfast.New(memlock.New(), nil) // or redislock.Open, etcdlock.Open …
	if err != nil {
		fmt.Println(err)
		return
	}
	defer locks.Close()

	err = locks.Do(ctx, "draw/2026-12", func(context.Context) error {
		fmt.Println("drawing alone")
		return nil
	})
	fmt.Println(err)
	// Output:
	// drawing alone
	// <nil>
}

func ExampleWait() {
	ctx := context.Background()
	locks, _ := holdfast.New(memlock.New(), nil)
	defer locks.Close()

	lease, _ := locks.Acquire(ctx, "orders/42", holdfast.Label("Ann"))
	defer lease.Release()

	_, err := locks.Acquire(ctx, "orders/42", holdfast.Wait(0), holdfast.Label("Bob"))
	fmt.Println(errors.Is(err, holdfast.ErrHeld), err)
	// Output:
	// true holdfast: acquire "orders/42" on memory: held by Ann
}

func ExampleLimit() {
	ctx := context.Background()
	locks, _ := holdfast.New(memlock.New(), nil)
	defer locks.Close()

	for range 3 {
		_, err := locks.Acquire(ctx, "printers", holdfast.Limit(2), holdfast.Wait(0))
		fmt.Println(errors.Is(err, holdfast.ErrHeld))
	}
	// Output:
	// false
	// false
	// true
}

func ExampleClient_Lead() {
	ctx := context.Background()
	locks, _ := holdfast.New(memlock.New(), nil)
	defer locks.Close()

	err := locks.Lead(ctx, "scheduler", func(ctx context.Context) error {
		leader, err := locks.Leader(ctx, "scheduler")
		fmt.Println(leader.Label)
		return err
	}, holdfast.Label("10.0.0.7:8080"))
	fmt.Println(err)
	// Output:
	// 10.0.0.7:8080
	// <nil>
}
