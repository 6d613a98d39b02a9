package mysqllock

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

var errMalformedQueue = errors.New("malformed row in holdfast_locks")

// An entry is a holder or a waiter. The queue column is a concatenation of entries in the format
//
//	<newline>OWNER TOKEN EXPIRY TTL<tab>LIMIT LABEL
//
// Labels cannot contain control characters, so SQL's string functions can find an owner by the newline that precedes
// it and a limit by the tab.
type entry struct {
	owner  string
	token  int64 // assigned on arrival: the server's clock in Unix microseconds, or the previous token plus one
	expiry int64 // Unix microseconds
	ttl    int64 // microseconds
	limit  int
	label  string
}

func (e entry) String() string {
	return fmt.Sprintf("\n%s %d %d %d%s%s", e.owner, e.token, e.expiry, e.ttl, limitMarker(e.limit), e.label)
}

// extended returns a copy of e that has the given TTL and lasts at least until expiry.
func (e entry) extended(expiry, ttl int64) entry {
	e.expiry, e.ttl = max(e.expiry, expiry), ttl
	return e
}

// entryPrefix returns the text with which the owner's entry begins. A zero token matches any token.
func entryPrefix(owner string, token uint64) string {
	if token == 0 {
		return "\n" + owner + " "
	}
	return fmt.Sprintf("\n%s %d ", owner, token)
}

// limitMarker returns the text that identifies entries with the given limit.
func limitMarker(limit int) string { return "\t" + strconv.Itoa(limit) + " " }

func parseEntries(column string) ([]entry, error) {
	lines := strings.Split(column, "\n")
	if lines[0] != "" {
		return nil, fmt.Errorf("%w: unexpected text %.100q", errMalformedQueue, lines[0])
	}
	entries := make([]entry, 0, len(lines)-1)
	for _, line := range lines[1:] {
		owner, rest, valid := strings.Cut(line, " ")
		number := func(terminator string) int64 {
			field, after, found := strings.Cut(rest, terminator)
			n, err := strconv.ParseInt(field, 10, 64)
			rest, valid = after, valid && found && err == nil
			return n
		}
		e := entry{owner: owner, token: number(" "), expiry: number(" "), ttl: number("\t"), limit: int(number(" "))}
		if !valid {
			return nil, fmt.Errorf("%w: invalid entry %.100q", errMalformedQueue, line)
		}
		e.label = rest
		entries = append(entries, e)
	}
	return entries, nil
}

func countHolders(entries []entry) int {
	return driver.CountHolders(entries, func(e entry) int { return e.limit })
}

// micros returns d in microseconds, rounded up.
func micros(d time.Duration) int64 { return (d + time.Microsecond - 1).Microseconds() }

// A queue is a snapshot of one lock's row.
type queue struct {
	name      string
	entries   []entry // in arrival order, including expired entries that have not been evicted
	lastToken int64
	now       int64          // the server's clock when the row was read, in Unix microseconds
	readAt    driver.Instant // the local clock just before that
}

func (q *queue) expiresIn(e entry) time.Duration {
	return time.Duration(e.expiry-q.now) * time.Microsecond
}

func (q *queue) isExpired(e entry) bool { return e.expiry <= q.now }

// find returns the index of the owner's unexpired entry, or -1. A zero token matches any token.
func (q *queue) find(owner string, token uint64) int {
	return slices.IndexFunc(q.entries, func(e entry) bool {
		return e.owner == owner && (token == 0 || token == uint64(e.token)) && !q.isExpired(e)
	})
}

// isHolder reports whether i is the index of a holder.
func (q *queue) isHolder(i int) bool { return i >= 0 && i < countHolders(q.entries) }

// admits reports whether a new entry with the given limit would hold the lock immediately.
func (q *queue) admits(limit int) bool {
	return countHolders(append(slices.Clip(q.entries), entry{limit: limit})) > len(q.entries)
}

// turnsBefore returns how many successive groups of holders precede the entry at index i.
func (q *queue) turnsBefore(i int) int {
	turns := 0
	for served := countHolders(q.entries); served <= i; served += countHolders(q.entries[served:]) {
		turns++
	}
	return turns
}

// live returns the unexpired entries.
func (q *queue) live() []entry { return slices.DeleteFunc(slices.Clone(q.entries), q.isExpired) }

func (q *queue) lockInfo() driver.LockInfo {
	live := q.live()
	holders := countHolders(live)
	contenders := make([]driver.Contender, len(live))
	for i, e := range live {
		contenders[i] = driver.Contender{
			Label:     e.label,
			Owner:     e.owner,
			Limit:     e.limit,
			Token:     uint64(e.token),
			Age:       time.Duration(max(q.now-e.token, 0)) * time.Microsecond,
			ExpiresIn: q.expiresIn(e),
			TTL:       time.Duration(e.ttl) * time.Microsecond,
		}
	}
	return driver.LockInfo{Name: q.name, Holders: contenders[:holders:holders], Waiters: contenders[holders:]}
}
