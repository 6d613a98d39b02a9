package s3lock

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// A waiter backs off between these intervals. Each poll is a billed request.
const (
	minPollInterval = 50 * time.Millisecond
	maxPollInterval = time.Second
)

// waiters lets only one of a client's calls poll for each lock and limit. The others would get the same answers, and
// then race it for the same write. The zero value is ready to use.
type waiters struct {
	mu     sync.Mutex
	queues map[queueKey]*queue
}

type queueKey struct {
	name  string
	limit int
}

// A queue contains the calls that wait for one lock and limit.
type queue struct {
	polling chan struct{} // a cancelable mutex, held by the call that polls
	calls   int
}

// wait blocks until try, which has just returned the ErrHeld in held, returns something else or ctx is done.
func (w *waiters) wait(
	ctx context.Context, r *driver.Request, held error, try func() (*driver.Hold, error),
) (*driver.Hold, error) {
	key := queueKey{r.Name, r.Limit}
	q := w.join(key)
	defer w.leave(key, q)
	if !retry.SleepJitter(ctx, minPollInterval) {
		return nil, held
	}
	select {
	case q.polling <- struct{}{}:
		defer func() { <-q.polling }()
	case <-ctx.Done():
		return nil, held
	}
	h, err := retry.PollBetween(ctx, minPollInterval, min(r.TTL/3, maxPollInterval), try)
	if errors.Is(err, driver.ErrUnavailable) && ctx.Err() != nil {
		return nil, held // the first poll was cut short
	}
	return h, err
}

func (w *waiters) join(key queueKey) *queue {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.queues == nil {
		w.queues = map[queueKey]*queue{}
	}
	q := w.queues[key]
	if q == nil {
		q = &queue{polling: make(chan struct{}, 1)}
		w.queues[key] = q
	}
	q.calls++
	return q
}

func (w *waiters) leave(key queueKey, q *queue) {
	w.mu.Lock()
	defer w.mu.Unlock()
	q.calls--
	if q.calls == 0 {
		delete(w.queues, key)
	}
}
