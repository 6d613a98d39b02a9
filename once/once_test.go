package once_test

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/once"
)

var errDown = errors.New("down")

// flaky is results that can be down.
type flaky struct {
	once.ResultStore
	down atomic.Bool
}

func (f *flaky) Load(ctx context.Context, key string) (string, error) {
	if f.down.Load() {
		return "", errDown
	}
	return f.ResultStore.Load(ctx, key)
}

func (f *flaky) CompareAndSwap(ctx context.Context, key, old, text string, keep time.Duration) (bool, error) {
	if f.down.Load() {
		return false, errDown
	}
	return f.ResultStore.CompareAndSwap(ctx, key, old, text, keep)
}

// shop runs work once, and counts how often it began.
type shop struct {
	*testing.T
	*once.Runner
	store   *holdfasttest.Store
	results *flaky
	runs    int
}

// open runs a test in a bubble, where waiting takes no time.
func open(t *testing.T, test func(*shop)) {
	synctest.Test(t, func(t *testing.T) {
		s := &shop{T: t, store: holdfasttest.New(), results: &flaky{ResultStore: once.NewMemoryStore()}}
		locks, err := holdfast.New(s.store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		s.Runner = &once.Runner{Locks: locks, Results: s.results}
		test(s)
	})
}

// do asks for the work. Its result is the number of the run, unless work fails.
func (s *shop) do(r *once.Runner, work func(ctx context.Context) error, opts ...holdfast.AcquireOption) (int, error) {
	return once.Do(s.Context(), r, "k", func(ctx context.Context) (int, error) {
		s.runs++
		run := s.runs
		return run, work(ctx)
	}, opts...)
}

func (s *shop) want(run int, want error) func(int, error) {
	s.Helper()
	return func(got int, err error) {
		s.Helper()
		if got != run || !errors.Is(err, want) {
			s.Errorf("got %d, %v; want %d, %v", got, err, run, want)
		}
	}
}

func ok(context.Context) error { return nil }

func TestRepeats(t *testing.T) {
	open(t, func(s *shop) {
		var all sync.WaitGroup
		begun := make(chan struct{})
		all.Go(func() {
			s.want(1, nil)(s.do(s.Runner, func(context.Context) error { close(begun); <-time.After(time.Hour); return nil }))
		})
		<-begun
		s.want(0, holdfast.ErrHeld)(s.do(s.Runner, ok, holdfast.Wait(0)))
		for range 20 {
			all.Go(func() { s.want(1, nil)(s.do(s.Runner, ok)) })
		}
		all.Wait()
		s.want(1, nil)(s.do(s.Runner, ok))
		s.Retention = math.MaxInt64
		for range 2 {
			<-time.After(25 * time.Hour)
			s.want(2, nil)(s.do(s.Runner, ok))
		}
	})
}

// After an error or a panic the work runs again, or never.
func TestInterrupted(t *testing.T) {
	open(t, func(s *shop) {
		careful := *s.Runner
		careful.AtMostOnce = true
		fail := errors.New("x")
		s.want(1, fail)(s.do(s.Runner, func(context.Context) error { return fail }))
		func() {
			defer func() { _ = recover() }()
			_, _ = s.do(s.Runner, func(context.Context) error { panic("x") })
		}()
		s.want(0, once.ErrInterrupted)(s.do(&careful, ok))
		s.want(3, nil)(s.do(s.Runner, ok))
		s.want(3, nil)(s.do(&careful, ok))
		if known, err := s.Forget(s.Context(), "k"); err != nil || known.Key != "k" {
			t.Error(err)
		}
		s.want(4, nil)(s.do(&careful, ok))
	})
}

// A caller that goes away ends its own run, and the next in the line begins.
func TestCallerGone(t *testing.T) {
	open(t, func(s *shop) {
		ctx, leave := context.WithCancel(s.Context())
		go once.Do(ctx, s.Runner, "k", func(ctx context.Context) (int, error) { <-ctx.Done(); return 0, ctx.Err() })
		synctest.Wait()
		go leave()
		s.want(1, nil)(s.do(s.Runner, ok))
	})
}

func TestPayload(t *testing.T) {
	open(t, func(s *shop) {
		s.want(1, nil)(s.do(s.WithPayload([]byte("2 apples")), ok))
		s.want(1, nil)(s.do(s.WithPayload([]byte("2 apples")), ok))
		s.want(0, once.ErrMismatch)(s.do(s.WithPayload([]byte("3 apples")), ok))
	})
}

func TestTooLarge(t *testing.T) {
	open(t, func(s *shop) {
		for _, want := range []error{nil, once.ErrTooLarge} {
			text, err := once.Do(s.Context(), s.Runner, "k", func(context.Context) (string, error) {
				return strings.Repeat("x", once.MaxSize), nil
			})
			if !errors.Is(err, want) || err == nil && len(text) != once.MaxSize {
				t.Errorf("%d bytes, %v; want %v", len(text), err, want)
			}
		}
	})
}

// The results are down before, during and after the work, for a moment and for long.
func TestDown(t *testing.T) {
	open(t, func(s *shop) {
		s.results.down.Store(true)
		s.want(0, errDown)(s.do(s.Runner, ok))
		s.results.down.Store(false)
		s.want(1, errDown)(s.do(s.Runner, func(context.Context) error { s.results.down.Store(true); return nil }))
		s.results.down.Store(false)
		s.want(2, nil)(s.do(s.Runner, func(context.Context) error {
			s.results.down.Store(true)
			time.AfterFunc(5*time.Second, func() { s.results.down.Store(false) })
			return nil
		}))
		s.want(2, nil)(s.do(s.Runner, ok))
	})
}

type silent struct{ once.ResultStore }

func (silent) Load(ctx context.Context, _ string) (string, error) { <-ctx.Done(); return "", ctx.Err() }

func TestSilent(t *testing.T) {
	open(t, func(s *shop) {
		s.Results = silent{}
		s.want(0, context.DeadlineExceeded)(s.do(s.Runner, ok))
	})
}

// The same for the locks. A result that was kept counts, though the lock was lost meanwhile.
func TestLocksDown(t *testing.T) {
	open(t, func(s *shop) {
		s.store.SetDown(true)
		s.want(0, holdfast.ErrUnavailable)(s.do(s.Runner, ok, holdfast.Wait(time.Second)))
		s.store.SetDown(false)
		s.want(1, context.Canceled)(s.do(s.Runner, func(ctx context.Context) error {
			s.store.SetDown(true)
			<-ctx.Done()
			return ctx.Err()
		}))
		s.store.SetDown(false)
		s.want(2, nil)(s.do(s.Runner, func(ctx context.Context) error {
			s.store.SetDown(true)
			<-ctx.Done()
			return nil
		}))
		s.want(2, nil)(s.do(s.Runner, ok))
	})
}

// Who was taken for dead, or whose key was forgotten, cannot replace the result of the next.
func TestTakenOver(t *testing.T) {
	open(t, func(s *shop) {
		s.want(1, holdfast.ErrLost)(s.do(s.Runner, func(ctx context.Context) error {
			s.store.Lose("once/k")
			s.want(2, nil)(s.do(s.Runner, ok))
			return nil
		}))
		s.want(2, nil)(s.do(s.Runner, ok))
		_, _ = s.Forget(s.Context(), "k")
		s.want(3, holdfast.ErrLost)(s.do(s.Runner, func(ctx context.Context) error {
			_, err := s.Forget(ctx, "k")
			return err
		}))
		s.want(4, nil)(s.do(s.Runner, ok))
	})
}
