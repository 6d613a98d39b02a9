package kubelock

import (
	"cmp"
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// watch follows a lock's Lease. It may lag or stall; waiters then learn of changes when they refresh their entries.
type watch struct {
	api      *api
	name     string
	observer *expiry.Observer
	start    func()
	stop     context.CancelFunc

	mu      sync.Mutex
	record  *record
	deleted *record // the final state of the last Lease that was deleted, or nil
	changed chan struct{}
}

// newWatch returns a watch that starts when it is first used.
func (s *store) newWatch(name string, o *expiry.Observer) *watch {
	ctx, stop := context.WithCancel(s.ctx)
	w := &watch{api: s.api, name: name, observer: o, stop: stop, record: &record{}, changed: make(chan struct{})}
	w.start = sync.OnceFunc(func() { s.wg.Go(func() { w.run(ctx) }) })
	return w
}

// latest returns the latest snapshot and a channel that is closed when there is another.
func (w *watch) latest() (r *record, changed <-chan struct{}) {
	w.start()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.record, w.changed
}

// finalState returns the state in which the Lease with the given UID was deleted, or nil if that is unknown.
func (w *watch) finalState(uid string) *record {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.deleted == nil || w.deleted.UID != uid {
		return nil
	}
	return w.deleted
}

func (w *watch) run(ctx context.Context) {
	const minDelay, maxDelay = 200 * time.Millisecond, 5 * time.Second
	backoff := retry.Backoff{Min: minDelay, Max: maxDelay}
	for {
		start := driver.Now()
		w.stream(ctx)
		if driver.Now().Sub(start) > maxDelay {
			backoff.Reset()
		}
		if !backoff.Sleep(ctx) {
			return
		}
	}
}

// stream publishes the events of one watch request until it ends or fails.
func (w *watch) stream(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer w.api.link.afterSwitch(cancel)()
	body, err := w.api.send(ctx, &request{verb: "watch", query: watchQuery(leaseName(w.name))})
	if err != nil {
		return
	}
	defer body.Close() //nolint:errcheck // read-only
	for decoder := json.NewDecoder(body); ; {
		var event struct {
			Type   string
			Object lease
		}
		if decoder.Decode(&event) != nil || event.Type == "ERROR" {
			return
		}
		r, err := parseRecord(&event.Object)
		switch {
		case err != nil:
			w.publish(&record{}, nil)
		case event.Type == "DELETED":
			w.publish(&record{}, r)
		default:
			w.publish(r, nil)
		}
	}
}

func (w *watch) publish(r, deleted *record) {
	w.observer.Observe(r.queue.stamps())
	w.mu.Lock()
	defer w.mu.Unlock()
	w.record = r
	w.deleted = cmp.Or(deleted, w.deleted)
	close(w.changed)
	w.changed = make(chan struct{})
}
