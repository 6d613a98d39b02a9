package etcdlock_test

import (
	"context"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/etcdlock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := etcdlock.Open(ctx, "etcd://10.0.0.1,10.0.0.2,10.0.0.3", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "migrations", func(context.Context) error {
		log.Print("running migrations")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}

func ExampleNew() {
	client, err := clientv3.NewFromURLs([]string{"10.0.0.1:2379", "10.0.0.2:2379", "10.0.0.3:2379"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	locks, err := holdfast.New(etcdlock.New(client), nil)
	if err != nil {
		log.Print(err)
		return
	}
	defer locks.Close()
}
