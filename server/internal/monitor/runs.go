package monitor

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
)

// Run is one of package once.
type Run struct {
	once.Run
	State string // "running", "interrupted", "interrupted, runs again", "running or interrupted", "done" or "too large"
	Lock  string // that it has
}

// Runs are those that the store remembers. Whoever reads them lists them, a fifth of the time at most.
type runs struct {
	mu      sync.Mutex
	results once.ResultStore
	rest    time.Time // until then they are not listed again
	list    []*Run    // the newest first
	err     error
}

// Runs gives a list that nobody may change.
func (w *Monitor) Runs() ([]*Run, error) {
	w.mu.Lock()
	err := w.err
	w.mu.Unlock()
	o := &w.once
	o.mu.Lock()
	defer o.mu.Unlock()
	if errors.Is(err, holdfast.ErrUnavailable) {
		return o.list, err
	}
	if began := time.Now(); began.After(o.rest) {
		ctx, cancel := context.WithTimeout(w.s.Running(), time.Minute)
		defer cancel()
		o.list, o.err = w.lookOnce(ctx)
		o.rest = time.Now().Add(4 * time.Since(began))
	}
	return o.list, o.err
}

func (w *Monitor) lookOnce(ctx context.Context) (list []*Run, err error) {
	o := &w.once
	if o.results == nil {
		o.results, err = w.s.Results(ctx)
		if err != nil {
			return nil, err
		}
	}
	state := w.states()
	for r, err := range once.Runs(ctx, o.results) {
		if err != nil || len(list) == mostLocks {
			return list, err
		}
		list = append(list, state(r))
	}
	slices.SortFunc(list, func(a, b *Run) int { return b.UpdatedAt.Compare(a.UpdatedAt) })
	return list, nil
}

// states gives a function that tells how a run stands, by the last look at the locks.
func (w *Monitor) states() func(once.Run) *Run {
	w.mu.Lock()
	defer w.mu.Unlock()
	held, looked := map[string]string{}, w.looked
	for name, l := range w.locks {
		if before, after, ok := strings.Cut(name, "once/"); ok && len(l.Holders) > 0 {
			held[after], held[before+after] = name, name // a prefix of the locks may be one of the keys too
		}
	}
	return func(r once.Run) *Run {
		lock, state := held[r.Key], "interrupted"
		switch {
		case r.TooLarge:
			state = "too large"
		case r.Done:
			state = "done"
		case looked.IsZero():
			state = "running or interrupted"
		case lock != "" || looked.Sub(r.UpdatedAt) < 10*time.Second: // its lock may be newer
			state = "running"
		case !r.AtMostOnce:
			state = "interrupted, runs again"
		}
		return &Run{r, state, lock}
	}
}
