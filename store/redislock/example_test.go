package redislock_test

import (
	"context"
	"log"

	"github.com/redis/rueidis"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/redislock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := redislock.Open(ctx, "redis://127.0.0.1:6379", nil)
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

func ExampleNew() {
	client, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress:       []string{"127.0.0.1:6379"},
		AlwaysPipelining:  true,
		PipelineMultiplex: -1,
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	ctx := context.Background()
	store, err := redislock.New(client)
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
