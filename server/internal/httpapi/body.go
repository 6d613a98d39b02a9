package httpapi

import (
	"context"
	"io"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/holdfast-go/holdfast/driver/gate"
	"github.com/holdfast-go/holdfast/internal/wire"
)

const (
	// largeBodyBudget is how many bytes of large requests an endpoint serves at a time for each identity, unless that
	// would be fewer than four of the largest. It bounds their memory use.
	largeBodyBudget = 32 << 20

	largeBodyTimeout = 30 * time.Second

	// neverRefuse is the argument to withLargeBody for requests that wait for as long as it takes.
	neverRefuse time.Duration = math.MaxInt64
)

// withLargeBody raises an operation's size limit. It also turns off schema validation, which allocates many times the
// size of the body, so the handler must validate its input.
//
// A large request queues for up to wait before its body is read, and counts toward the budget until it is answered.
func withLargeBody(op huma.Operation, maxBytes int64, wait time.Duration) huma.Operation {
	op.MaxBodyBytes = maxBytes
	op.SkipValidateBody = true
	op.BodyReadTimeout = largeBodyTimeout
	budget := max(largeBodyBudget, 4*int(maxBytes))
	var limiters sync.Map // of *gate.Limiter, by the caller's name
	op.Middlewares = huma.Middlewares{func(ctx huma.Context, next func(huma.Context)) {
		r, w := humago.Unwrap(ctx)
		size := r.ContentLength
		if size < 0 || size > maxBytes {
			size = maxBytes // no more than that is read
		}
		if size <= wire.MaxBody {
			next(ctx)
			return
		}
		fresh := gate.NewLimiter(budget, "this caller has too many large requests in progress; send fewer at a time")
		value, _ := limiters.LoadOrStore(CallerOf(r.Context()).Name, fresh)
		limiter, _ := value.(*gate.Limiter)

		served := false
		err := limiter.AdmitN(r.Context(), int(size), wait, func() error {
			served = true
			var failure error
			next(huma.WithValue(ctx, failureKey{}, &failure))
			return failure // so that the waiting requests report an outage only if this one did
		})
		if served {
			return
		}
		// A client that is still sending its body would see a broken connection instead of the response.
		_ = ctx.SetReadDeadline(time.Now().Add(largeBodyTimeout))
		_, _ = io.CopyN(io.Discard, r.Body, size)
		reject(w, wire.ProblemOf(err))
	}}
	return op
}

type failureKey struct{}

// noteFailure tells the limiter of a large request why the store has not served it. It ignores other requests.
func noteFailure(ctx context.Context, problem *wire.Problem) {
	// Any other status, even that of a full queue, concerns only this request, and shows that its turn has come.
	if failure, ok := ctx.Value(failureKey{}).(*error); ok && problem.Status == http.StatusServiceUnavailable {
		*failure = problem
	}
}
