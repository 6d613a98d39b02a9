// Package driver is the contract between package holdfast and the stores that keep its locks.
//
// Who uses locks needs only package holdfast. Who brings a new store implements [Store] and proves it
// with package drivertest.
package driver

import (
	"context"
	"errors"
	"iter"
	"time"
)

// The errors of a store; test with errors.Is. Any other error means that the store refuses the call,
// and that trying again would not help.
var (
	ErrHeld        = errors.New("held by another")
	ErrLost        = errors.New("lock lost")
	ErrUnavailable = errors.New("store unavailable")
	ErrUnsupported = errors.New("not supported by this store")
	ErrInvalid     = errors.New("invalid")
)

// HeldError is an ErrHeld that gives the label of the holder.
type HeldError string

func (h HeldError) Error() string { return "held by " + string(h) }

// Is makes errors.Is(h, ErrHeld) true.
func (h HeldError) Is(target error) bool { return target == ErrHeld }

// Store is one client of a lock store. All methods may be called from many goroutines at once.
//
// A driver never logs. It starts a goroutine only for its session, its subscription, a wait in the kernel,
// or the members of a quorum. It may not change or keep a Request.
type Store interface {
	// Acquire takes r.Name for r.Owner, or answers what that owner has already. If the name is taken, it
	// fails with ErrHeld. With r.Wait it stands in the store's queue until it holds or ctx ends.
	//
	// While it waits it asks at least every third of the TTL, about its own place too, unless the store
	// itself keeps the wait (a blocked call). A request that is not answered for that long is
	// ErrUnavailable. When ctx ends it returns at once, with an error that matches ErrHeld if the store
	// had answered that the name is taken, and ErrUnavailable if the store had not answered.
	//
	// The caller may ask again with the same owner, which keeps its place. When it gives up it calls
	// Release: of the hold that came with the error, if one did (a connection whose wait was cancelled),
	// else of the owner. Only a bare ErrHeld without Wait left nothing behind. So a driver need not clean
	// up after itself.
	Acquire(ctx context.Context, r *Request) (*Hold, error)

	// Renew proves holds alive, at most Info.Batch in a call. The answers are in the order of the holds:
	// nil, if a request that was sent after this call began proved the hold; ErrLost; or another error, if
	// it is not known. A hold without State may have come as a handle from another process: it is moved
	// into this client's session, and its State set, or the answer is ErrUnsupported.
	Renew(ctx context.Context, holds []*Hold) []error

	// Release ends whatever the owner has of the name: a hold or a place in the queue. If there is
	// nothing, it fails with ErrLost. It may come while a Renew of the same hold is under way, and with
	// no more than Name, Owner and Limit, for a hold of another client: ErrUnsupported if the store
	// cannot do that.
	Release(ctx context.Context, h *Hold) error

	// List gives the names that are held or waited for and begin with prefix, or with exact only the name
	// prefix itself, which costs no more than a look at it. It reads in pages, so that the store is never
	// stopped by it. A store that cannot list gives ErrUnsupported.
	List(ctx context.Context, prefix string, exact bool) iter.Seq2[LockInfo, error]

	// Info says what the store can do. It does not block.
	Info() Info

	// Close frees what the driver made. It is the last call. It releases no hold: a session that still
	// has one is left to run out.
	Close() error
}

// Request asks for a name.
type Request struct {
	Name  string // any UTF-8 text without control characters, at most 1,024 bytes
	Owner string // 32 characters, of one acquire of this name with its retries
	Label string // who asks, for people: at most 256 bytes without control characters

	// Limit is how many may hold together: 0 or 1 exclusive, n a semaphore, -1 any number (shared). All
	// parties of a name stand in one line by arrival, and the one at place p holds if p is at most the
	// smallest Limit up to and including its own. A store that cannot do that gives ErrUnsupported.
	Limit int

	TTL  time.Duration // the same in all requests of a client, for which a store may have one session; longer if adopted
	Wait bool
}

// ID tells r from all other requests but its retries.
func (r *Request) ID() string { return r.Owner + r.Name }

// Exclusive tells whether r excludes all others.
func (r *Request) Exclusive() bool { return r.Limit == 0 || r.Limit == 1 }

// Hold is what the store granted.
type Hold struct {
	Request
	Token     uint64        // grows with each grant of the name; 0 if the store has none
	ValidFrom Instant       // the store surely keeps the hold from here: read before the request that proved it …
	ValidFor  time.Duration // … for so long. 0: it does not run out, and is renewed all the same
	State     any           // the driver's own: a connection, a node
	Class     Class         // if it is weaker than the store's
}

// LockInfo is what the store knows of a name.
type LockInfo struct {
	Name    string
	Holders []Contender
	Waiters []Contender // in order; nil if the store has no queue
}

// Contender holds a name or waits for it. Times are by the store's clock, and 0 if it does not know them.
type Contender struct {
	Label, Owner string
	Limit        int
	Token        uint64
	Age          time.Duration // since it asked for the name
	ExpiresIn    time.Duration // until the store ends the hold, if it is not renewed
	TTL          time.Duration
}

// CountHolders is how many of a line hold its name, by the rule at [Request]. They are always the first. limit gives that of
// a party, and below 1 it is any number.
func CountHolders[P any](line []P, limit func(P) int) int {
	smallest := len(line)
	for i, p := range line {
		if n := limit(p); n > 0 {
			smallest = min(smallest, n)
		}
		if i >= smallest {
			return i
		}
	}
	return smallest
}

// Info describes a store.
type Info struct {
	Name          string // such as "redis"
	Class         Class
	MaxRenewBatch int           // the most holds of one Renew; 1 if each hold has a connection of its own
	MinTTL        time.Duration // the shortest TTL that the store can keep

	Shared, Semaphores bool // limits other than exclusive
	Fair               bool // waiters are served in order of arrival
	Fencing            bool // fencing tokens
	Detach             bool // a hold may outlive its client and be renewed by another
	List, Break        bool // List, and Release of another client's hold

	Warnings []string // unsafe settings of the server, a sentence each
}

// Class says how strong the exclusion of a store is.
type Class string

// The classes, from the strongest to the weakest. The documentation says what each may lose.
const (
	ClassA Class = "A" // consensus of several servers
	ClassB Class = "B" // one server or host, and the hold ends with a session
	ClassC Class = "C" // one server, with leases
	ClassD Class = "D" // may let two in after a documented fault
)
