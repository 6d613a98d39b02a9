package once_test

import (
	"context"
	"fmt"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func ExampleDo() {
	ctx := context.Background()
	locks, _ := holdfast.New(memlock.New(), nil) // or redislock.Open, mysqllock.Open …
	defer locks.Close()
	draws := &once.Runner{Locks: locks, Results: once.NewMemoryStore()} // or once.SQL(ctx, db) …

	for range 3 {
		winner, err := once.Do(ctx, draws, "draw/2026-12", func(context.Context) (string, error) {
			fmt.Println("drawing")
			return "Ann", nil
		})
		fmt.Println(winner, err)
	}
	// Output:
	// drawing
	// Ann <nil>
	// Ann <nil>
	// Ann <nil>
}
