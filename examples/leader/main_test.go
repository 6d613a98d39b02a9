package main

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestEveryCandidateLeadsInTurn(t *testing.T) {
	dir, tokens := t.TempDir(), make(chan uint64, 2)
	var wg sync.WaitGroup
	for range cap(tokens) {
		ctx, resign := context.WithCancel(t.Context())
		wg.Go(func() {
			_ = campaign(ctx, dir, func(token uint64) {
				tokens <- token
				resign()
			})
		})
	}
	wg.Wait()
	close(tokens)
	if first, second := <-tokens, <-tokens; second <= first {
		t.Errorf("leaders had tokens %d and %d, want an increase", first, second)
	}
}

func TestFormerLeaderTakesNoStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, err := holdfast.New(memlock.New(), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		lease, err := locks.Acquire(t.Context(), "leader/scheduler")
		if err != nil {
			t.Fatal(err)
		}
		// As just after a suspension, the context does not show that the lease has ended.
		_ = lead(context.WithoutCancel(lease.Context()), func(uint64) {
			if !lease.Valid() {
				t.Fatal("the former leader took another step")
			}
			_ = lease.Release()
		})
	})
}
