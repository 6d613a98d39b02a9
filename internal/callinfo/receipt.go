package callinfo

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/holdfast-go/holdfast/driver"
)

// ErrShed marks the [driver.ErrOverloaded] of a call that was shed before it sent anything, and so needs no cleanup.
var ErrShed = errors.New("no request was sent to the store")

// shedError makes an error match ErrShed without changing its text.
type shedError struct{ error }

func (e shedError) Unwrap() []error { return []error{e.error, ErrShed} }

// Shed returns an error that has the text of err, and matches both that and [ErrShed].
func Shed(err error) error { return shedError{err} }

// A Receipt records what a gate.Gate did with the requests of one call. It is safe for concurrent use.
//
// A failed acquire is normally followed by a release, in case it took effect. In an overload, those releases would
// crowd out the ones of real holders, so the caller needs to know when the gate let nothing through.
type Receipt struct{ admitted, refused atomic.Bool }

type receiptKey struct{}

// WithReceipt returns a context whose requests are recorded in the receipt.
func WithReceipt(ctx context.Context) (context.Context, *Receipt) {
	r := &Receipt{}
	return context.WithValue(ctx, receiptKey{}, r), r
}

// RecordAdmission notes the decision on a request in the receipt of its context, if that has one.
func RecordAdmission(ctx context.Context, admitted bool) {
	r, ok := ctx.Value(receiptKey{}).(*Receipt)
	switch {
	case !ok:
	case admitted:
		r.admitted.Store(true)
	default:
		r.refused.Store(true)
	}
}

// Mark returns the call's error, which also matches [ErrShed] if a gate has refused all of the call's requests.
func (r *Receipt) Mark(err error) error {
	if errors.Is(err, driver.ErrOverloaded) && r.refused.Load() && !r.admitted.Load() {
		return shedError{err}
	}
	return err
}
