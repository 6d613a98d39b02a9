//go:build integration

package mongolock

import (
	"context"
	"sync"

	"github.com/holdfast-go/holdfast/driver"
)

// Congest takes every slot that s has for ordinary requests, and keeps them until ctx is done.
func Congest(ctx context.Context, s driver.Store) { fillGate(ctx, s.(*store).gate.Do) }

// CongestReleases is like Congest for the slots of releases.
func CongestReleases(ctx context.Context, s driver.Store) { fillGate(ctx, s.(*store).gate.Release) }

func fillGate(ctx context.Context, admit admitFunc) {
	var admitted sync.WaitGroup
	for range defaultSlots / 2 {
		admitted.Add(1)
		go func() {
			_ = admit(context.Background(), func(context.Context) error {
				admitted.Done()
				<-ctx.Done()
				return nil
			})
		}()
	}
	admitted.Wait()
}
