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
	"github.com/holdfast-go/holdfast/driver/retry"
)

// test is one run of a case. Start goroutines with its Go method, so that they finish before cleanup.
type test struct {
	testing.TB
	*suite
	sync.WaitGroup
	ctx    context.Context // canceled when the case ends or times out
	prefix string          // of every lock name in the case

	// requestTTL is the TTL that the case's clients request. Timeouts, pauses and thresholds use TTL instead.
	requestTTL time.Duration

	mu       sync.Mutex
	finished bool     // later failures come from the cancellation of ctx and are ignored
	cleanups []func() // run in reverse order
}

// run runs a case and then checks that it left nothing in the store.
func (s *suite) run(tb testing.TB, c testCase) {
	tb.Helper()
	names := "drivertest/" + random(8) + "/"
	timeout := 40 * s.TTL
	if c.needs&needRelay != 0 {
		timeout = max(timeout, 5*time.Minute) // these cases have TTLs of their own
	}
	if s.long {
		timeout += time.Minute // for the races
	}
	ttl := s.TTL
	if c.needs&anyTTL != 0 {
		ttl = s.stallTTL
	}
	s.runPhase(tb, names, ttl, timeout, c.run)
	if s.has&needList != 0 && !tb.Failed() {
		s.runPhase(tb, names, ttl, timeout, storeIsEmpty)
	}
}

// runPhase runs f and its cleanups. It uses a separate goroutine, because Fatalf exits the calling one.
func (s *suite) runPhase(tb testing.TB, names string, requestTTL, timeout time.Duration, f func(*test)) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	t := &test{TB: tb, suite: s, ctx: ctx, prefix: names, requestTTL: requestTTL}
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

// Errorf reports a failure. It may be called from any goroutine.
func (t *test) Errorf(format string, args ...any) {
	t.Helper()
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.finished {
		t.TB.Errorf(format, args...)
	}
}

// Fatalf reports a failure and exits the calling goroutine.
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

// storeIsEmpty waits until the case's locks, including those abandoned by closed clients, are gone.
func storeIsEmpty(t *test) {
	c := t.client()
	t.eventually("the store to be empty", func() bool { return len(t.list(c, t.prefix, false)) == 0 })
}

// client opens a client that is closed when the case ends.
func (t *test) client() *client {
	t.Helper()
	return t.clientAt(t.URL, t.requestTTL)
}

// clientAt is like client with another URL or TTL.
func (t *test) clientAt(url string, ttl time.Duration) *client {
	t.Helper()
	return t.clientOf(t.openStore(url, ttl), ttl)
}

// clientOf returns a client for store. It uses the nearest TTL that the store accepts.
func (t *test) clientOf(store driver.Store, ttl time.Duration) *client {
	c := startClient(store, nearestTTL(store, ttl))
	t.addCleanup(func() { t.close(c) })
	return c
}

func (t *test) check(op string, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%s: %v", op, err)
	}
}

// sleep lets time pass in the store. Use eventually to wait for anything observable.
func (t *test) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-t.ctx.Done():
	}
}

// close closes c unless it is already closed.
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

// mustAcquire waits for a lock, which c then renews until it is released.
func (t *test) mustAcquire(c *client, name string, limit int) *driver.Hold {
	t.Helper()
	h, err := t.acquire(c, c.request(t.prefix+name, limit, true))
	if err != nil {
		t.Fatalf("%q was not granted: %v", name, err)
	}
	return h
}

// acquireUntracked returns a hold that c does not renew.
func (t *test) acquireUntracked(c *client, r *driver.Request) *driver.Hold {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.ctx, t.waitTimeout)
	defer cancel()
	h, err := c.acquireUntracked(ctx, r)
	t.check("Acquire "+r.Name, err)
	return h
}

// acquireDetached returns a detached hold as another process would see it. The hold is not renewed.
func (t *test) acquireDetached(c *client, name string, limit int, ttl time.Duration) *driver.Hold {
	t.Helper()
	r := c.request(t.prefix+name, limit, true)
	r.TTL, r.Detached = ttl, true
	return fromHandle(t.acquireUntracked(c, r))
}

// detach detaches an untracked hold and returns it as another process would see it.
func (t *test) detach(c *client, h *driver.Hold) *driver.Hold {
	t.Helper()
	detached := *h
	detached.Detached = true
	t.mustRenew(c, &detached)
	return fromHandle(h)
}

func (t *test) mustRenew(c *client, holds ...*driver.Hold) {
	t.Helper()
	for _, h := range holds {
		t.check("Renew "+h.Name, c.renew(t.ctx, h))
	}
}

// tryAcquire makes one attempt and returns nil if the lock is held.
func (t *test) tryAcquire(c *client, name string, limit int) *driver.Hold {
	t.Helper()
	h, err := t.acquire(c, c.request(t.prefix+name, limit, false))
	if err != nil && !errors.Is(err, driver.ErrHeld) {
		t.Fatalf("Acquire %q without waiting: %v", name, err)
	}
	return h
}

// wantHeld checks that an attempt fails with ErrHeld.
func (t *test) wantHeld(c *client, name string, limit int) {
	t.Helper()
	if t.tryAcquire(c, name, limit) != nil {
		t.Fatalf("%q was granted despite a conflicting hold", name)
	}
}

// mustRelease releases holds and fails if any of them was lost.
func (t *test) mustRelease(c *client, holds ...*driver.Hold) {
	t.Helper()
	for _, h := range holds {
		if err := c.release(t.ctx, h); err != nil {
			t.Fatalf("Release %q: %v", h.Name, err)
		}
	}
}

func (t *test) wantLost(what string, err error) {
	t.Helper()
	if !errors.Is(err, driver.ErrLost) {
		t.Errorf("%s: %v, want %v", what, err, driver.ErrLost)
	}
}

// acquireAsync waits for a lock in the background. The channel receives the hold, or nil if the wait fails or ctx is
// done.
func (t *test) acquireAsync(ctx context.Context, c *client, name string, limit int) <-chan *driver.Hold {
	return t.requestAsync(ctx, c, c.request(t.prefix+name, limit, true))
}

// requestAsync is like acquireAsync for a given request.
func (t *test) requestAsync(ctx context.Context, c *client, r *driver.Request) <-chan *driver.Hold {
	granted := make(chan *driver.Hold, 1)
	t.Go(func() {
		h, err := c.acquire(ctx, r)
		if err != nil && ctx.Err() == nil {
			t.Errorf("Acquire %q: %v", r.Name, err)
		}
		granted <- h
	})
	return granted
}

// awaitGrant returns the result of acquireAsync.
func (t *test) awaitGrant(granted <-chan *driver.Hold, waiter string) *driver.Hold {
	t.Helper()
	select {
	case h := <-granted:
		if h == nil {
			runtime.Goexit() // the failure has already been reported
		}
		return h
	case <-time.After(t.waitTimeout):
		t.Fatalf("%s did not get the lock within %v", waiter, t.waitTimeout)
		return nil
	}
}

// awaitWaiters waits until the lock has n waiters. If the store cannot list its queue, it sleeps briefly instead.
func (t *test) awaitWaiters(c *client, name string, n int) {
	t.Helper()
	if !t.canCountWaiters() {
		retry.SleepJitter(t.ctx, t.TTL/4)
		return
	}
	t.eventually(strconv.Itoa(n)+" waiters on "+strconv.Quote(name), func() bool { return t.countWaiters(c, name) == n })
}

func (t *test) canCountWaiters() bool {
	return t.has&(needFair|needList) == needFair|needList
}

func (t *test) countWaiters(c *client, name string) int {
	t.Helper()
	waiting := 0
	for _, lock := range t.list(c, t.prefix+name, true) {
		waiting += len(lock.Waiters)
	}
	return waiting
}

// list returns the locks that List reports. It ignores a pause, such as that of a server that has just started.
func (t *test) list(c *client, prefix string, exact bool) []driver.LockInfo {
	t.Helper()
	all, err := t.tryList(c, prefix, exact)
	t.check("List", err)
	return slices.DeleteFunc(all, isPause)
}

// tryList calls List, retrying while the store is unavailable.
func (t *test) tryList(c *client, prefix string, exact bool) ([]driver.LockInfo, error) {
	for {
		var all []driver.LockInfo
		var failed error
		for r, err := range c.List(t.ctx, prefix, exact) {
			all = append(all, r)
			failed = cmp.Or(failed, err)
		}
		if !errors.Is(failed, driver.ErrUnavailable) || !retry.SleepJitter(t.ctx, 20*time.Millisecond) {
			return all, failed
		}
	}
}

// eventually polls until ok returns true.
func (t *test) eventually(what string, ok func() bool) {
	t.Helper()
	t.eventuallyWithin(t.waitTimeout, what, ok)
}

func (t *test) eventuallyWithin(timeout time.Duration, what string, ok func() bool) {
	t.Helper()
	for start := time.Now(); !ok(); retry.SleepJitter(t.ctx, 10*time.Millisecond) {
		if time.Since(start) > timeout || t.ctx.Err() != nil {
			t.Fatalf("timed out after %v waiting for %s", time.Since(start).Round(time.Millisecond), what)
		}
	}
}

// counter is a number in a file. Increments are not atomic, so overlapping holders lose updates.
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

// briefPause widens the window for a lost update.
const briefPause = 100 * time.Microsecond

// add increments the counter, with a pause between the read and the write.
func (c counter) add(pause time.Duration) {
	next := c.value() + 1
	retry.SleepJitter(context.Background(), pause)
	_, _ = c.WriteAt(binary.LittleEndian.AppendUint64(nil, next), 0)
}

// addUnevenly is like add, but makes every hundredth pause a long one. If a store needs a commit or a poll to admit a
// second holder, that holder arrives too late to overlap with a brief pause.
func (c counter) addUnevenly() {
	pause := briefPause
	if c.value()%100 == 50 {
		pause = 300 * time.Millisecond
	}
	c.add(pause)
}

func (t *test) wantCount(c counter, n uint64) {
	t.Helper()
	if lost := n - c.value(); lost != 0 && !t.Failed() {
		t.Errorf("%d of %d increments were lost because holders overlapped", lost, n)
	}
}
