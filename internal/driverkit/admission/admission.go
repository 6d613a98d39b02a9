// Package admission keeps a client that has too many callers from spending its connections on calls that fail.
//
// That takes three things. A call must be refused before its first request, rather than time out after most of its work
// is done; see gate.Limiter. Work that has begun must not wait behind new work; see [WithGroup]. And it must be known
// afterward that nothing was sent, or else each refusal is followed by a release, and those crowd out the releases of
// real holders; see [Receipt].
package admission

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

type groupKey struct{}

// WithGroup returns a context whose calls belong to the group with the given ID. The queues of package gate serve the
// groups in round-robin order.
//
// Each lease has a group for the calls that are nested in it, and all new work is in the group "". An ID is sent to the
// daemon, so it must not be a secret.
func WithGroup(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, groupKey{}, id)
}

// GroupOf returns the ID that was passed to [WithGroup], or "" if there is none.
func GroupOf(ctx context.Context) string {
	id, _ := ctx.Value(groupKey{}).(string)
	return id
}

// A Receipt records what a gate.Gate did with the requests of one call. It is safe for concurrent use.
type Receipt struct{ admitted, refused atomic.Bool }

type receiptKey struct{}

// WithReceipt returns a context whose requests are recorded in the receipt.
func WithReceipt(ctx context.Context) (context.Context, *Receipt) {
	r := &Receipt{}
	return context.WithValue(ctx, receiptKey{}, r), r
}

// Record notes the decision on a request in the receipt of its context, if that has one.
func Record(ctx context.Context, admitted bool) {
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
