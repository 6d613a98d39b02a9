package anystore_test

import (
	"context"
	"fmt"
	"log"

	"github.com/holdfast-go/holdfast/store/anystore"
)

func ExampleOpen() {
	url := "memory://" // from configuration; for example, "redis://cache" or "postgres://db/shop"
	locks, err := anystore.Open(context.Background(), url, nil)
	if err != nil {
		log.Fatalf("open %s: %v", anystore.Redact(url), err)
	}
	defer locks.Close()

	fmt.Println(locks.Info().Name, locks.TTL())
	// Output: memory 30s
}
