package goredislock_test

import (
	"context"
	"log"

	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/redislock/goredislock"
)

func ExampleNew() {
	client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:6379"})
	defer client.Close()

	ctx := context.Background()
	store, err := goredislock.New(client)
	if err != nil {
		log.Fatal(err)
	}
	locks, err := holdfast.New(store, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "nightly-report", func(context.Context) error {
		log.Print("only one process at a time runs this")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}
