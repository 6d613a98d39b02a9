package oncetest_test

import (
	"testing"

	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
)

func ExampleRun() {
	var t *testing.T // the argument of your test function

	store := once.NewMemoryStore()
	oncetest.Run(t, func(*testing.T) once.ResultStore { return store })
}
