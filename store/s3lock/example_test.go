package s3lock_test

import (
	"context"
	"log"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/s3lock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := s3lock.Open(ctx, "s3://my-bucket/holdfast", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "deploy", func(ctx context.Context) error {
		log.Print("deploying with fencing token ", holdfast.FromContext(ctx).Token())
		return nil
	})
	log.Print(err)
}

func ExampleNew() {
	ctx := context.Background()
	cfg, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		log.Fatal(err)
	}
	store, err := s3lock.New(ctx, s3.NewFromConfig(cfg), "my-bucket", "holdfast")
	if err != nil {
		log.Fatal(err)
	}
	locks, err := holdfast.New(store, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
}
