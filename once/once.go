// Package once runs a function once for each key, whatever asks for it again: a client that repeats a request, a queue
// that delivers a message twice, a job that three hosts start. The first result goes to every repeat, across processes,
// also to those that come while the function runs.
//
//	payments := &once.Runner{Locks: locks, Results: results}
//
//	receipt, err := once.Do(ctx, payments, "payment/"+id, func(ctx context.Context) (Receipt, error) {
//		return charge(ctx, order)
//	})
//
// If the process dies while the function runs, nobody can know how far it came. Then the next caller runs it again, or
// gets [ErrInterrupted]: [Runner.AtMostOnce] decides. Where the work is a change in an SQL database there is no such
// doubt: [Tx] keeps the result in the same transaction. [Handler] is for HTTP requests with an Idempotency-Key.
package once

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

// The errors of a key; test with errors.Is.
var (
	ErrInterrupted = errors.New("a run was interrupted, and nobody knows how far it came") // with AtMostOnce
	ErrMismatch    = errors.New("the key was used for something else")                     // see Runner.For
	ErrTooLarge    = errors.New("it was done, but the result was too large to keep")       // only repeats get it
)

// A Runner says where results are kept and for how long. Runners that share keys need the same locks and results.
type Runner struct {
	Locks   *holdfast.Client // a run holds the lock once/KEY
	Results ResultStore

	// Retention is how long a result is kept, at most 100 years; then the key is new. 0 means 24 hours.
	Retention time.Duration

	// AtMostOnce does not run the function again after a crash, a panic or an error. Repeats get ErrInterrupted, until
	// Retention and 24 hours have gone by since it began, or Forget is called, which the function may do itself if it did
	// nothing. Without AtMostOnce the next caller runs the function again.
	AtMostOnce bool

	payload string
}

// WithPayload gives a Runner for keys that belong to a payload, such as the body of a request. A repeat with another payload
// gets [ErrMismatch].
func (r *Runner) WithPayload(payload []byte) *Runner {
	sum := sha256.Sum256(payload)
	tied := *r
	tied.payload = hex.EncodeToString(sum[:])
	return &tied
}

// Do runs fn, or gives the result of the run of key that has ended. While another runs it, Do waits for the result;
// with [holdfast.Wait](0) it fails with [holdfast.ErrHeld] instead. The result must survive encoding/json.
//
// An error of fn is no result: it goes to its caller alone. What is final, such as a card that was declined, belongs in
// the result. The ctx of fn ends with the caller's and when the lock is lost.
//
// If fn has ended but its result could not be kept, Do returns both the result and an error: [holdfast.ErrLost] if
// another has taken over or the key was forgotten, else that of Results. Then a repeat does as after a crash.
func Do[T any](ctx context.Context, r *Runner, key string, fn func(ctx context.Context) (T, error),
	opts ...holdfast.AcquireOption,
) (result T, err error) {
	kept, err := r.do(ctx, key, func(ctx context.Context) (text []byte, err error) {
		if result, err = fn(ctx); err == nil {
			text, err = json.Marshal(result)
		}
		return text, err
	}, opts)
	if err == nil && kept != nil {
		err = json.Unmarshal(kept, &result)
	}
	return result, wrap(key, err)
}

func wrap(key string, err error) error {
	if err != nil {
		err = fmt.Errorf("once %q: %w", key, err)
	}
	return err
}

// Forget lets key run again, and gives what was known of it: a Run without Key if that was nothing. A run that is under
// way goes on, but its result is not kept.
func (r *Runner) Forget(ctx context.Context, key string) (Run, error) {
	for {
		old, err := r.Results.Load(ctx, key)
		known := newRun(key, old, 0)
		if err != nil || known.Key == "" {
			return Run{}, wrap(key, err)
		}
		if ok, err := r.Results.CompareAndSwap(ctx, key, old, record{}.text(), time.Minute); ok || err != nil {
			return known, wrap(key, err)
		}
	}
}

// record is what is kept: a line of JSON, and behind it the result. Without Run it stands for none.
type record struct {
	Run      string `json:"run,omitempty"`     // a random id
	Payload  string `json:"payload,omitempty"` // its SHA-256
	Done     bool   `json:"done,omitempty"`    // else the run has begun
	TooLarge bool   `json:"too_large,omitempty"`
	result   []byte // JSON

	// WithPayload people; see Run.
	By         string    `json:"by,omitempty"`
	At         time.Time `json:"at,omitzero"`
	AtMostOnce bool      `json:"at_most_once,omitempty"`
}

func (r record) text() string {
	line, _ := json.Marshal(r) // it has nothing that could fail
	return string(line) + "\n" + string(r.result)
}

func (r *Runner) begin() record {
	return record{Run: rand.Text(), Payload: r.payload, By: program(), At: now(), AtMostOnce: r.AtMostOnce}
}

func now() time.Time { return time.Now().UTC().Truncate(time.Millisecond) }

// finish gives the record of a run that has ended.
func (r record) finish(result []byte) record {
	r.Done, r.TooLarge, r.At = true, len(result) > MaxSize, now()
	if !r.TooLarge {
		r.result = result
	}
	return r
}

// check reads a record.
func (r *Runner) check(text string) (rec record, err error) {
	if text != "" {
		line, result, _ := strings.Cut(text, "\n")
		err = json.Unmarshal([]byte(line), &rec)
		rec.result = []byte(result)
	}
	switch {
	case err != nil:
	case r.payload != "" && rec.Payload != "" && rec.Payload != r.payload:
		err = ErrMismatch
	case rec.TooLarge:
		err = ErrTooLarge
	}
	return rec, err
}

func (r *Runner) keep() time.Duration {
	return min(cmp.Or(r.Retention, 24*time.Hour), 100*365*24*time.Hour)
}

// do gives the result that was kept, or calls run and gives nil.
func (r *Runner) do(
	ctx context.Context, key string, run func(context.Context) ([]byte, error), opts []holdfast.AcquireOption,
) (kept []byte, err error) {
	if _, rec, err := r.load(ctx, key); err != nil || rec.Done {
		return rec.result, err
	}
	entered := false
	lock := r.Locks.Do(ctx, "once/"+key, func(ctx context.Context) error {
		entered = true
		kept, err = r.locked(ctx, key, run)
		return err
	}, opts...)
	if entered && err == nil {
		return kept, nil // a lock that is lost now is no matter
	}
	return nil, lock
}

// locked does the same under the lock.
func (r *Runner) locked(
	ctx context.Context, key string, run func(context.Context) ([]byte, error),
) (kept []byte, err error) {
	mark := r.begin()
	mark.By = holdfast.FromContext(ctx).Label()
	for begun := false; ; {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx) // another may have the lock
		}
		if begun {
			break
		}
		text, rec, err := r.load(ctx, key)
		if err == nil && rec.Run != "" && !rec.Done && r.AtMostOnce {
			err = ErrInterrupted
		}
		if err != nil || rec.Done {
			return rec.result, err
		}
		// The mark outlives the longest run that is likely.
		if begun, err = r.swap(ctx, key, text, mark.text(), r.keep()+24*time.Hour); err != nil {
			return nil, err
		}
	}
	result, err := run(ctx)
	if err != nil {
		return nil, err
	}
	ok, err := r.swap(context.WithoutCancel(ctx), key, mark.text(), mark.finish(result).text(), r.keep())
	if err != nil {
		return nil, fmt.Errorf("it was done, but the result could not be kept: %w", err)
	} else if !ok {
		return nil, fmt.Errorf("%w: another runs it too, or it was forgotten", holdfast.ErrLost)
	}
	return nil, nil
}

// load gives the record of key, and its text.
func (r *Runner) load(ctx context.Context, key string) (text string, rec record, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if text, err = r.Results.Load(ctx, key); err == nil {
		rec, err = r.check(text)
	}
	return text, rec, err
}

// swap tries for 10 seconds. The answer to an earlier attempt may have been lost, so it looks what is there.
func (r *Runner) swap(ctx context.Context, key, old, text string, keep time.Duration) (ok bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for {
		ok, err = r.Results.CompareAndSwap(ctx, key, old, text, keep)
		if err == nil && !ok {
			var present string
			present, err = r.Results.Load(ctx, key)
			ok = present == text
		}
		if err == nil || !driver.SleepJitter(ctx, 200*time.Millisecond) {
			return ok, err
		}
	}
}
