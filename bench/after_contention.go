//go:build linux && integration

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/anystore"
)

const (
	takenLocks          = 3000
	afterContentionName = holdfastName + " (after contention)"
)

// afterContention returns s with two clients of Holdfast: a new one, and one that has found takenLocks locks taken.
// A driver predicts which locks are contended, and that prediction must not spread to the free ones.
//
// For the new client, a third client finds the locks taken. Both are then measured in the same state of the server.
func afterContention(s *store, urlFormat string) *store {
	open := func(measured int) func([]string, int) (lockFunc, error) {
		return func(addrs []string, _ int) (lockFunc, error) {
			var clients [3]*holdfast.Client
			for i := range clients {
				var err error
				if clients[i], err = anystore.Open(context.Background(), fmt.Sprintf(urlFormat, addrs[0]), nil); err != nil {
					return nil, err
				}
			}
			return holdfastLock(clients[measured]), meetTakenLocks(clients[2], clients[1])
		}
	}
	return &store{name: s.name, title: s.title, start: s.start, libraries: []*library{
		{name: holdfastName, open: open(0)},
		{name: afterContentionName, open: open(1)},
	}}
}

// meetTakenLocks has rival try takenLocks locks, each while holder has it. The calls come in a crowd, because only
// batches make a prediction.
func meetTakenLocks(holder, rival *holdfast.Client) error {
	ctx := context.Background()
	var g errgroup.Group
	g.SetLimit(64)
	for range takenLocks {
		g.Go(func() error {
			name := rand.Text()
			return holder.Do(ctx, name, func(context.Context) error {
				if _, err := rival.TryAcquire(ctx, name); !errors.Is(err, holdfast.ErrHeld) {
					return errors.Join(errOverlap, err)
				}
				return nil
			})
		})
	}
	return g.Wait()
}
