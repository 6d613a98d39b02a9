//go:build linux

package worker

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/integration/chaos/internal/history"
)

// holdFresh exposes lost grants. The other workloads rarely do, because their holds either end before a failover is
// over or began long enough ago to have been replicated.
//
// Time is divided into slots. In each slot, the worker acquires a lock that has long been free and keeps it for Keep,
// and starts to compete for the lock that its peer acquired in the same slot.
func (w *worker) holdFresh(ctx context.Context) {
	if w.Fresh == 0 {
		return
	}
	period := time.Second / time.Duration(w.Fresh)
	names := int64(4 * w.Keep / period) // a name is reused only after an abandoned hold on it has expired
	for sleep(ctx, period-history.Now().Sub(w.Epoch)%period) {
		slot := int64(history.Now().Sub(w.Epoch) / period)
		own := fmt.Sprintf("fresh/%s/%d", w.Name, slot%names)
		peers := fmt.Sprintf("fresh/%s/%d", w.Peer, slot%names)
		go func() { _ = w.withLock(ctx, own, 1, w.Keep, holdfast.Wait(0)) }()
		go w.compete(ctx, peers)
	}
}

// compete tries to take a lock during the time for which the peer holds it. Most rivals make single attempts, so that
// the store has no record of them before a fault. The others wait, so that a fault also hits queues and hand-offs.
func (w *worker) compete(ctx context.Context, name string) {
	const (
		headStart = 500 * time.Millisecond
		attempts  = 5
	)
	end := time.Now().Add(w.Keep)
	sleep(ctx, headStart)
	if rand.IntN(4) == 0 {
		_ = w.withLock(ctx, name, 1, 0)
		return
	}
	for sleep(ctx, rand.N(2*w.Keep/attempts)) && time.Now().Before(end) {
		_ = w.withLock(ctx, name, 1, 0, holdfast.Wait(0))
	}
}
