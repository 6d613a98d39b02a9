package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// poll asks all members at once about n holds, and gives the answer of the majority for each. It returns when that
// is clear, or when ctx ends, and the other calls go on for limit. Once a majority has answered, it waits only a
// little for the rest.
func (s *Store) poll(
	ctx context.Context, limit time.Duration, n int, ask func(ctx context.Context, i int, m *member) []error,
) []error {
	type answer struct {
		i    int
		errs []error
	}
	coming := make(chan answer, len(s.members))
	answered := make([]atomic.Bool, len(s.members))
	begin := driver.Now()
	for i, m := range s.members {
		m.calls.Go(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
			defer cancel()
			defer context.AfterFunc(m.ctx, cancel)()
			errs := ask(ctx, i, m)
			answered[i].Store(true)
			coming <- answer{i, errs}
		})
	}
	answers := make([][]error, len(s.members))
	results := make([]error, n)
	var late <-chan time.Time // once the name is refused, those who are silent are not waited for
	for count := 1; ; count++ {
		select {
		case a := <-coming:
			answers[a.i] = a.errs
		case <-late:
			fill(answers, n)
		case <-ctx.Done():
			fill(answers, n)
		}
		done := true
		for k := range results {
			var known bool
			results[k], known = s.result(answers, k)
			done = done && known
		}
		patience := max(100*time.Millisecond, 2*driver.Now().Sub(begin))
		if count == s.majority() {
			time.AfterFunc(5*patience, func() {
				for i, m := range s.members {
					if !answered[i].Load() {
						m.silent.Store(int64(driver.Now().Add(time.Second)))
					}
				}
			})
		}
		if done {
			return results
		}
		if late == nil && errors.Is(results[0], driver.ErrHeld) {
			late = time.After(patience)
		}
	}
}

// fill notes who has not answered.
func fill(answers [][]error, n int) {
	for i := range answers {
		if answers[i] == nil {
			answers[i] = slices.Repeat([]error{driver.ErrUnavailable}, n)
		}
	}
}

// gather asks for n answers at once, and returns all errors. When most are there, the rest get a little more time.
func gather(ctx context.Context, n int, ask func(ctx context.Context, i int) error) []error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	var good atomic.Int32
	begin, errs := time.Now(), make([]error, n)
	for i := range errs {
		wg.Go(func() {
			if errs[i] = ask(ctx, i); errs[i] == nil && int(good.Add(1)) == n/2+1 {
				time.AfterFunc(100*time.Millisecond+3*time.Since(begin), cancel)
			}
		})
	}
	wg.Wait()
	return errs
}

// result is what a majority says of hold k, and whether the answers that are missing cannot change it.
func (s *Store) result(answers [][]error, k int) (err error, known bool) {
	yes, no, missing := 0, 0, 0 // missing: no answer yet
	var refusal, all error
	for i, errs := range answers {
		switch {
		case errs == nil:
			missing++
		case errs[k] == nil:
			yes++
		case errors.Is(errs[k], driver.ErrHeld), errors.Is(errs[k], driver.ErrLost):
			no++
			refusal = errs[k]
		default:
			all = errors.Join(all, fmt.Errorf("member %d: %w", i+1, errs[k]))
		}
	}
	most, down := s.majority(), len(answers)-yes-no-missing
	switch {
	case yes >= most:
		return nil, true
	case errors.Is(refusal, driver.ErrLost): // surely, only if those that are down cannot keep it
		if yes+missing+down < most {
			return refusal, true
		}
	case yes+no >= most && refusal != nil:
		return refusal, yes+missing < most
	}
	return fmt.Errorf("%w: no majority: %w", driver.ErrUnavailable, all), missing == 0 || down > len(answers)-most
}
