package memcachelock_test

import (
	"context"
	"log"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/memcachelock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := memcachelock.Open(ctx, "memcached://localhost", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "cache/front-page", func(context.Context) error {
		log.Print("rebuilding the front page")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}

func ExampleNew() {
	var servers memcache.ServerList
	if err := servers.SetServers("10.0.0.1:11211", "10.0.0.2:11211"); err != nil {
		log.Fatal(err)
	}
	client := memcache.NewFromSelector(&servers)

	store, err := memcachelock.New(client, &servers)
	if err != nil {
		log.Fatal(err)
	}
	locks, err := holdfast.New(store, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
}
