package mongolock_test

import (
	"context"
	"log"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/mongolock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := mongolock.Open(ctx, "mongodb://db1,db2,db3/shop?replicaSet=rs0", nil)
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

func ExampleNew() {
	var client *mongo.Client // the application's client

	store, err := mongolock.New(context.Background(), client.Database("shop"))
	if err != nil {
		log.Fatal(err)
	}
	locks, err := holdfast.New(store, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
}
