package driver

import "time"

// RequestTimeout is how long a driver waits for the response to a request, other than a renewal, before it returns
// [ErrUnavailable]. It is independent of the TTL. A driver may give up on one server sooner in order to try another.
const RequestTimeout = 3 * time.Second

// HedgeDelay returns how long a renewal of a hold with the given TTL may go unanswered before the caller sends
// another: a quarter of the TTL, and at most [RequestTimeout]. The technique is from Dean and Barroso, "The Tail at
// Scale" (2013).
func HedgeDelay(ttl time.Duration) time.Duration { return min(ttl/4, RequestTimeout) }
