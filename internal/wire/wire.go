// Package wire defines the JSON messages and status codes of the daemon's HTTP API, which are shared by the daemon,
// package daemonlock and the CLI. The struct tags are the source of the OpenAPI description and of the daemon's
// request validation.
package wire

import (
	"math"
	"time"
)

// Request limits.
const (
	MaxBody       = 16 << 10  // bytes; fits the longest name and label even if JSON escapes every character
	MaxRenewBody  = 512 << 10 // bytes in a RenewManyRequest
	MaxRenewBatch = 1000      // lease IDs in a RenewManyRequest
	MaxListLimit  = 1_000_000 // locks in a LockList

	MaxSetSize = 1000     // locks in an AcquireManyRequest or a ReleaseManyRequest
	MaxSetBody = 12 << 20 // bytes in those requests; fits the longest lease IDs, whose names may be escaped throughout
	MaxHolding = 100      // lease IDs in AcquireOptions.Holding
)

// StoreIDHeader names the request header with the ID of the store that the caller expects. A daemon on another store
// responds with 421. The header does not apply to /v1/store, or to requests that renew or end a lease.
const StoreIDHeader = "Holdfast-Store-Id"

// Millis is a duration in milliseconds. Requests may contain fractions, because many languages compute durations in
// floating point. Responses contain only whole numbers.
type Millis float64

// ToMillis converts d exactly.
func ToMillis(d time.Duration) Millis { return Millis(d) / Millis(time.Millisecond) }

// WholeMillis converts d, rounding down. It returns 0 for a negative duration.
func WholeMillis(d time.Duration) Millis { return Millis(max(d, 0).Milliseconds()) }

// Duration converts m. It saturates at about 146 years instead of overflowing, so that range checks reject huge values.
func (m Millis) Duration() time.Duration {
	const limit = 1 << 62
	return time.Duration(max(-limit, min(math.Round(float64(m)*float64(time.Millisecond)), limit)))
}
