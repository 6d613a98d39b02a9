package drivertest

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// test is one run of a case. Its WaitGroup is for goroutines that use it.
type test struct {
	testing.TB
	*suite
	sync.WaitGroup
	ctx    context.Context // ends with the case, or long after any should
	prefix string          // what all names of the case begin with

	mu       sync.Mutex
	finished bool     // f has returned, so that what fails now does so because ctx has ended
	cleanups []func() // what is to do at the end, the last first
}

// run runs a case, and looks whether it left something in the store.
func (s *suite) run(tb testing.TB, c testCase) {
	tb.Helper()
	names := "drivertest/" + random(8) + "/"
	s.runPhase(tb, names, c.run)
	if s.has&needList != 0 && !tb.Failed() {
		s.runPhase(tb, names, storeIsEmpty)
	}
}

// runPhase runs f in a goroutine of its own, so that Fatalf may be called from any, and ends what it started.
func (s *suite) runPhase(tb testing.TB, names string, f func(*test)) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 40*s.TTL)
	defer cancel()
	t := &test{TB: tb, suite: s, ctx: ctx, prefix: names}
	var wg sync.WaitGroup
	wg.Go(func() { f(t) })
	wg.Wait()
	t.mu.Lock()
	t.finished = true
	t.mu.Unlock()
	cancel()
	t.Wait()
	for _, end := range slices.Backward(t.cleanups) {
		end()
	}
}

// Errorf may be called from any goroutine.
func (t *test) Errorf(format string, args ...any) {
	t.Helper()
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.finished {
		t.TB.Errorf(format, args...)
	}
}

// Fatalf ends the goroutine that calls it.
func (t *test) Fatalf(format string, args ...any) {
	t.Helper()
	t.Errorf(format, args...)
	runtime.Goexit()
}

func (t *test) addCleanup(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, f)
}

// storeIsEmpty waits until what dead clients left behind has run out, too.
func storeIsEmpty(t *test) {
	c := t.client()
	t.eventually("the store is empty", func() bool { return len(t.list(c, t.prefix, false)) == 0 })
}

// client opens one more client, until the end of the case.
func (t *test) client() *client {
	t.Helper()
	c, err := newClient(t.open, t.URL, t.TTL)
	if err != nil {
		t.Fatalf("Open: %v", err)
	}
	t.addCleanup(func() { t.close(c) })
	return c
}

// close closes c, if that has not been done.
func (t *test) close(c *client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*t.TTL)
	defer cancel()
	c.closeOnce.Do(func() {
		if err := c.close(ctx); err != nil {
			t.TB.Errorf("Close: %v", err)
		}
	})
}

func (t *test) acquire(c *client, r *driver.Request) (*driver.Hold, error) {
	ctx, cancel := context.WithTimeout(t.ctx, t.waitTimeout)
	defer cancel()
	return c.acquire(ctx, r)
}

// mustAcquire waits for a name.
func (t *test) mustAcquire(c *client, name string, limit int) *driver.Hold {
	t.Helper()
	h, err := t.acquire(c, c.request(t.prefix+name, limit, true))
	if err != nil {
		t.Fatalf("%q was not granted: %v", name, err)
	}
	return h
}

// tryAcquire asks once. It gives nil if the name is held.
func (t *test) tryAcquire(c *client, name string, limit int) *driver.Hold {
	t.Helper()
	h, err := t.acquire(c, c.request(t.prefix+name, limit, false))
	if err != nil && !errors.Is(err, driver.ErrHeld) {
		t.Fatalf("a try of %q: %v", name, err)
	}
	return h
}

// wantHeld is a try that must fail.
func (t *test) wantHeld(c *client, name string, limit int) {
	t.Helper()
	if t.tryAcquire(c, name, limit) != nil {
		t.Fatalf("%q was granted beside a hold that excludes it", name)
	}
}

// mustRelease releases a hold that must exist.
func (t *test) mustRelease(c *client, holds ...*driver.Hold) {
	t.Helper()
	for _, h := range holds {
		if err := c.release(t.ctx, h); err != nil {
			t.Fatalf("release of %q: %v", h.Name, err)
		}
	}
}

// wantLost tests for the error that tells that there is nothing to renew or release.
func (t *test) wantLost(what string, err error) {
	t.Helper()
	if !errors.Is(err, driver.ErrLost) {
		t.Errorf("%s: %v, want %v", what, err, driver.ErrLost)
	}
}

// acquireAsync takes a name in the background. The channel gives the hold, or nil once ctx has ended.
func (t *test) acquireAsync(ctx context.Context, c *client, name string, limit int) <-chan *driver.Hold {
	granted := make(chan *driver.Hold, 1)
	t.Go(func() {
		h, err := c.acquire(ctx, c.request(t.prefix+name, limit, true))
		if err != nil && ctx.Err() == nil {
			t.Errorf("a wait for %q: %v", name, err)
		}
		granted <- h
	})
	return granted
}

// awaitGrant gives the hold of a wait that must end soon.
func (t *test) awaitGrant(granted <-chan *driver.Hold, who string) *driver.Hold {
	t.Helper()
	select {
	case h := <-granted:
		if h == nil {
			runtime.Goexit() // the wait failed, and said so
		}
		return h
	case <-time.After(t.waitTimeout):
		t.Fatalf("%s was not granted within %v", who, t.waitTimeout)
		return nil
	}
}

// awaitWaiters waits until n contenders wait for a name, which a store with Queue and List tells. With others it waits for
// a moment.
func (t *test) awaitWaiters(c *client, name string, n int) {
	t.Helper()
	if t.has&(needFair|needList) != needFair|needList {
		driver.SleepJitter(t.ctx, t.TTL/4)
		return
	}
	t.eventually(strconv.Itoa(n)+" wait for "+strconv.Quote(name), func() bool {
		waiting := 0
		for _, r := range t.list(c, t.prefix+name, true) {
			waiting += len(r.Waiters)
		}
		return waiting == n
	})
}

// list is List, repeated until the store answers.
func (t *test) list(c *client, prefix string, exact bool) []driver.LockInfo {
	t.Helper()
	for {
		var all []driver.LockInfo
		var failed error
		for r, err := range c.List(t.ctx, prefix, exact) {
			all, failed = append(all, r), cmp.Or(failed, err)
		}
		if failed == nil {
			return all
		}
		if !errors.Is(failed, driver.ErrUnavailable) || !driver.SleepJitter(t.ctx, 20*time.Millisecond) {
			t.Fatalf("List: %v", failed)
		}
	}
}

// eventually waits until something is true.
func (t *test) eventually(what string, ok func() bool) {
	t.Helper()
	for start := time.Now(); !ok(); driver.SleepJitter(t.ctx, 10*time.Millisecond) {
		if time.Since(start) > t.waitTimeout {
			t.Fatalf("not after %v: %s", t.waitTimeout, what)
		}
	}
}

// counter finds two holders at once: it is outside the lock, and its users read it and then write it.
type counter struct{ *os.File }

func (t *test) counter() counter {
	f, err := os.Create(filepath.Join(t.TempDir(), "counter"))
	if err != nil {
		t.Fatalf("%v", err)
	}
	t.addCleanup(func() { _ = f.Close() })
	return counter{f}
}

func (c counter) value() uint64 {
	var b [8]byte
	_, _ = c.ReadAt(b[:], 0)
	return binary.LittleEndian.Uint64(b[:])
}

func (c counter) add() {
	next := c.value() + 1
	driver.SleepJitter(context.Background(), 100*time.Microsecond) // here another holder would come in between
	_, _ = c.WriteAt(binary.LittleEndian.AppendUint64(nil, next), 0)
}

// wantCount tests that a counter has had n additions, none of them beside another.
func (t *test) wantCount(c counter, n uint64) {
	t.Helper()
	if lost := n - c.value(); lost != 0 && !t.Failed() {
		t.Errorf("%d of %d additions were lost: two held the lock at once", lost, n)
	}
}
