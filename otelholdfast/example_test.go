package otelholdfast_test

import (
	"log"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/otelholdfast"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func ExampleOnEvent() {
	observe, err := otelholdfast.OnEvent(nil) // uses the global meter and tracer providers
	if err != nil {
		log.Fatal(err)
	}
	locks, err := holdfast.New(memlock.New(), &holdfast.Options{OnEvent: observe})
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
}
