package once_test

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/once"
)

// A cyclicStore has a result store from which its client can be reached, as is the case on PostgreSQL.
type cyclicStore struct {
	holdfast.Store
	client *holdfast.Client
}

func (s *cyclicStore) Results(context.Context) (once.ResultStore, error) {
	return struct {
		once.ResultStore
		client *holdfast.Client
	}{once.NewMemoryStore(), s.client}, nil
}

func TestDefaultResultsDoNotKeepClientAlive(t *testing.T) {
	var client weak.Pointer[holdfast.Client]
	synctest.Test(t, func(t *testing.T) { // returns once all of the client's goroutines have exited
		store := &cyclicStore{Store: holdfasttest.New()}
		locks, err := holdfast.New(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		store.client = locks
		client = weak.Make(locks)

		runner := &once.Runner{Locks: locks}
		if _, err := runner.Forget(context.Background(), "k"); err != nil {
			t.Fatal(err)
		}
	})
	for range 100 {
		runtime.GC()
		if client.Value() == nil {
			return
		}
	}
	t.Error("the closed client was not garbage collected")
}
