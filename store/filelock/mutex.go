package filelock

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// mutex is locked for the few microseconds that it takes to read and change a lock file.
var mutex = byteRange{0, 1}

var errBusy = fmt.Errorf("%w: another call is changing the lock's file; if that lasts, "+
	"its process has been paused, so resume or terminate that process", driver.ErrRefused)

// withMutex calls do with the mutex locked, and passes it the file's size. It returns errRemoved if the file has been
// removed or replaced. If the mutex is free, it works even if ctx is done.
func (f *file) withMutex(ctx context.Context, do func(size int64) error) error {
	t := joinTurnstile(f.Name())
	defer t.leave(f.Name())
	if !t.enter(ctx) {
		return errBusy
	}
	defer t.exit()
	if err := f.lockMutex(ctx, t); err != nil {
		return err
	}
	defer f.unlock(mutex)
	size, err := f.checkPath()
	if err != nil {
		return err
	}
	return do(size)
}

// lockMutex polls, because a blocking call could not be canceled. It makes its first attempts without sleeping, because
// the shortest sleep lasts far longer than a change. The caller must have entered t.
func (f *file) lockMutex(ctx context.Context, t *turnstile) error {
	const spinTime = 200 * time.Microsecond
	backoff := retry.Backoff{Min: 100 * time.Microsecond, Max: 10 * time.Millisecond}
	for {
		if locked, err := f.lock(tryExclusive, mutex); locked || err != nil {
			t.blockedSince = 0
			return err
		}
		at := uptime() // in simulated time, the spinning would never end
		t.blockedSince = cmp.Or(t.blockedSince, at)
		switch blocked := at - t.blockedSince; {
		case blocked < spinTime:
			runtime.Gosched()
		case blocked > driver.RequestTimeout || !backoff.Sleep(ctx):
			return errBusy
		}
	}
}

// A turnstile lets this process's goroutines compete for the mutex of one file one at a time, in arrival order. If a
// crowd of them polled the mutex, some would never get it.
type turnstile struct {
	users  int           // guarded by turnstilesMu
	inside chan struct{} // has an element while a goroutine is inside

	// blockedSince is the uptime since which no goroutine has got the mutex, or 0. They share it, so that those in line
	// behind a paused process give up together.
	blockedSince time.Duration
}

var (
	turnstilesMu sync.Mutex
	turnstiles   = map[string]*turnstile{} // by path
)

func joinTurnstile(path string) *turnstile {
	turnstilesMu.Lock()
	defer turnstilesMu.Unlock()
	t := turnstiles[path]
	if t == nil {
		t = &turnstile{inside: make(chan struct{}, 1)}
		turnstiles[path] = t
	}
	t.users++
	return t
}

func (t *turnstile) leave(path string) {
	turnstilesMu.Lock()
	defer turnstilesMu.Unlock()
	t.users--
	if t.users == 0 {
		delete(turnstiles, path)
	}
}

// enter returns false if it has to wait and ctx is done first.
func (t *turnstile) enter(ctx context.Context) bool {
	select {
	case t.inside <- struct{}{}:
		return true
	default:
	}
	select {
	case t.inside <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (t *turnstile) exit() { <-t.inside }
