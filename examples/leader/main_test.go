package main

import (
	"context"
	"sync"
	"testing"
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
