package etcdlock

import (
	"context"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/store/etcdlock/internal/batch"
)

// maxPendingMarkers bounds the memory used during an outage. A join that is not canceled can at worst leave an entry
// that expires after its TTL.
const maxPendingMarkers = 10_000

// A marker is an empty key that cancels a join that got no response. It expires with the lease of that join, which
// cannot be applied any later.
type marker struct {
	key       string
	lease     lease
	expiresAt driver.Instant
}

// A markerWriter creates markers in the background, with a fixed number of goroutines.
type markerWriter struct {
	cluster *cluster

	mu      sync.Mutex
	pending []marker
	running bool
}

// add schedules the creation of a marker. It does not block.
func (w *markerWriter) add(key string, l lease) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.pending) == maxPendingMarkers {
		w.pending = w.pending[1:]
	}
	w.pending = append(w.pending, marker{key, l, driver.Now().Add(time.Duration(l.seconds) * time.Second)})
	if !w.running {
		w.running = true
		w.cluster.spawn(w.run)
	}
}

// run writes markers until none is pending or ctx is done.
func (w *markerWriter) run(ctx context.Context) {
	for {
		markers := w.take()
		if len(markers) == 0 {
			return
		}
		for driver.IsTemporary(w.write(ctx, markers)) && driver.Now() < markers[0].expiresAt {
			if !retry.SleepJitter(ctx, retryInterval) {
				return
			}
		}
	}
}

// take removes the oldest markers that have the same lease. A missing lease would fail the whole transaction. If there
// are none, the caller must stop.
func (w *markerWriter) take() []marker {
	w.mu.Lock()
	defer w.mu.Unlock()
	var taken []marker
	w.pending = slices.DeleteFunc(w.pending, func(m marker) bool {
		if len(taken) == batch.MaxSize || len(taken) > 0 && m.lease.id != taken[0].lease.id {
			return false
		}
		taken = append(taken, m)
		return true
	})
	w.running = len(taken) > 0
	return taken
}

func (w *markerWriter) write(ctx context.Context, markers []marker) error {
	puts := make([]clientv3.Op, len(markers))
	for i, m := range markers {
		puts[i] = clientv3.OpPut(m.key, "", clientv3.WithLease(m.lease.id))
	}
	_, err := w.cluster.commit(ctx, clientv3.OpTxn(nil, puts, nil))
	return err
}
