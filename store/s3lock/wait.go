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
	mu    sync.Mutex
	lines map[lineKey]*line
}

type lineKey struct {
	name  string
	limit int
}

type line struct {
	turn  chan struct{} // full while a call is polling
	calls int
}

// wait blocks until try, which has just returned the ErrHeld in held, returns something else or ctx is done.
func (w *waiters) wait(
	ctx context.Context, r *driver.Request, held error, try func() (*driver.Hold, error),
) (*driver.Hold, error) {
	key := lineKey{r.Name, r.Limit}
	l := w.join(key)
	defer w.leave(key, l)
	if !retry.SleepJitter(ctx, minPollInterval) {
		return nil, held
	}
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return nil, held
	}
	h, err := retry.PollBetween(ctx, minPollInterval, min(r.TTL/3, maxPollInterval), try)
	if errors.Is(err, driver.ErrUnavailable) && ctx.Err() != nil {
		return nil, held // the first poll was cut short
	}
	return h, err
}

func (w *waiters) join(key lineKey) *line {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lines == nil {
		w.lines = map[lineKey]*line{}
	}
	l := w.lines[key]
	if l == nil {
		l = &line{turn: make(chan struct{}, 1)}
		w.lines[key] = l
	}
	l.calls++
	return l
}

func (w *waiters) leave(key lineKey, l *line) {
	w.mu.Lock()
	defer w.mu.Unlock()
	l.calls--
	if l.calls == 0 {
		delete(w.lines, key)
	}
}
