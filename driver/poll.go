package driver

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"
)

// Poll calls ask until it gives something else than ErrHeld or until ctx ends, which gives the last
// ErrHeld. The pauses grow from 2 to 100 ms, each shortened by up to a half at random.
func Poll(ctx context.Context, ask func() (*Hold, error)) (*Hold, error) {
	var held error
	for pause := 2 * time.Millisecond; ; pause = min(2*pause, 100*time.Millisecond) {
		h, err := ask()
		if errors.Is(err, ErrHeld) {
			held = err
		} else if err == nil || held == nil || ctx.Err() == nil {
			return h, err
		}
		if !SleepJitter(ctx, pause) {
			return h, held
		}
	}
}

// SleepJitter waits for d, shortened by up to a half at random. It returns false at once if ctx ends.
func SleepJitter(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d - rand.N(d/2+1))
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Releaser releases in the background what acquires that were given up may have left in a store.
type Releaser struct {
	store   Store
	slots   chan struct{}
	closing chan struct{}
	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

// NewReleaser makes an Undo for a store.
func NewReleaser(s Store) *Releaser {
	u := &Releaser{store: s, slots: make(chan struct{}, 32), closing: make(chan struct{})}
	u.ctx, u.cancel = context.WithCancel(context.Background())
	return u
}

// Release releases h, and once more a second later, since a request that was on its way may arrive after
// the first release. It does not wait.
func (u *Releaser) Release(h *Hold) {
	u.wg.Go(func() {
		u.release(h)
		timer := time.NewTimer(time.Second)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-u.closing:
		}
		u.release(h)
	})
}

// release repeats the call until the store answers, or has surely let the hold run out.
func (u *Releaser) release(h *Hold) {
	begin := Now()
	u.slots <- struct{}{}
	defer func() { <-u.slots }()
	for {
		ctx, cancel := context.WithTimeout(u.ctx, max(h.Request.TTL/3, time.Second))
		err := u.store.Release(ctx, h)
		cancel()
		if !errors.Is(err, ErrUnavailable) || Now().Sub(begin) > h.Request.TTL || !SleepJitter(u.ctx, 200*time.Millisecond) {
			return
		}
	}
}

// Close waits until everything is released, or until ctx ends. Release may not be called any more.
func (u *Releaser) Close(ctx context.Context) {
	close(u.closing)
	defer context.AfterFunc(ctx, u.cancel)()
	u.wg.Wait()
	u.cancel()
}
