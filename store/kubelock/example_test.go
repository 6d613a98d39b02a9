package kubelock_test

import (
	"context"
	"log"

	"k8s.io/client-go/rest"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/kubelock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := kubelock.Open(ctx, "kubernetes://", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Lead(ctx, "billing", func(ctx context.Context) error {
		log.Print("leading with fencing token ", holdfast.FromContext(ctx).Token())
		<-ctx.Done()
		return nil
	})
	log.Print(err)
}

func ExampleNew() {
	config, err := rest.InClusterConfig()
	if err != nil {
		log.Fatal(err)
	}
	store, err := kubelock.New(context.Background(), config, "shop")
	if err != nil {
		log.Fatal(err)
	}
	locks, err := holdfast.New(store, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
}
