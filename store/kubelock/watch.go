package kubelock

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// watch follows a lock's Lease. It may lag or stall; waiters then learn of changes when they refresh their entries.
type watch struct {
	api      *api
	name     string
	observer *observer
	start    func()
	stop     context.CancelFunc

	mu      sync.Mutex
	record  *record
	changed chan struct{}
}

// newWatch returns a watch that starts when it is first used.
func (s *store) newWatch(name string, o *observer) *watch {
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

func (w *watch) run(ctx context.Context) {
	const minDelay, maxDelay = 200 * time.Millisecond, 5 * time.Second
	for delay := minDelay; ; delay = min(2*delay, maxDelay) {
		start := driver.Now()
		w.stream(ctx)
		if driver.Now().Sub(start) > maxDelay {
			delay = minDelay
		}
		if !driver.SleepJitter(ctx, delay) {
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
		if err != nil || event.Type == "DELETED" {
			r = &record{}
		}
		w.observer.observe(r)
		w.mu.Lock()
		close(w.changed)
		w.record, w.changed = r, make(chan struct{})
		w.mu.Unlock()
	}
}
