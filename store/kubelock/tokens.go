package kubelock

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/holdfast-go/holdfast/driver/expiry"
)

// One Lease per namespace, the counter, holds an upper bound on all tokens issued there. A lock reserves a block of
// tokens above that bound after its own Lease is created, so its tokens exceed those of any deleted predecessor.
//
// The counter also follows the time in Unix microseconds, in case it is deleted too. A reservation takes more than a
// millisecond, so blocks of this size do not outrun the clock.
const (
	counterName = "holdfast-fencing-tokens"
	counterKey  = "holdfast/reserved"
	blockSize   = 1000
)

// tokenRange is the unused part of a block: the tokens after last, up to and including end.
type tokenRange struct{ last, end int64 }

func (t tokenRange) empty() bool    { return t.last >= t.end }
func (t tokenRange) String() string { return fmt.Sprintf("%017d %017d", t.last, t.end) }

// reserveTokens returns a block above both floor and every token issued before the call.
func (a *api) reserveTokens(ctx context.Context, floor int64) (tokenRange, error) {
	read := &request{verb: "get", name: counterName}
	current, err := a.counter(ctx, read)
	if err != nil {
		return tokenRange{}, err
	}
	floor = max(floor, current)
	end, err := a.counter(ctx, raiseCounter(current, floor, a.clock.Now()))
	if errors.Is(err, errConflict) {
		// Another client has raised the counter. Different locks may use the same tokens, so its block will do.
		end, err = a.counter(ctx, read)
	}
	if err == nil && end-blockSize < floor {
		err = errConflict
	}
	return tokenRange{end - blockSize, end}, err
}

// raiseCounter returns a request that raises the counter from current to at least a block above floor. If one clock is
// wrong, an existing counter must not get ahead of the true time, and a new one must not start behind it.
func raiseCounter(current, floor int64, now *expiry.Reading) *request {
	client, server := now.Client.UnixMicro(), now.ServerMin.UnixMicro()
	if current == 0 {
		value := strconv.FormatInt(max(floor, client, server)+blockSize, 10)
		return &request{verb: "create", body: newLease(counterName, map[string]string{counterKey: value})}
	}
	var p patch
	p.test(annotationPath(counterKey), strconv.FormatInt(current, 10))
	p.set(annotationPath(counterKey), strconv.FormatInt(max(floor, min(client, server))+blockSize, 10))
	return &request{verb: "patch", name: counterName, body: p}
}

// counter sends a request for the counter and returns its resulting value, or 0 if it does not exist.
func (a *api) counter(ctx context.Context, r *request) (int64, error) {
	var l lease
	err := a.do(ctx, r, &l)
	if errors.Is(err, errNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	var value int64
	if _, ok := cutNumbers(l.Metadata.Annotations[counterKey], &value); !ok || !l.managed() {
		return 0, l.foreignError()
	}
	return value, nil
}
