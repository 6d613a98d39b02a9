package kubelock

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
)

// The annotations of a lock's Lease. Each contender has two, whose keys end in a hash of its owner. They are separate
// so that a release or the assignment of a token does not conflict with a renewal.
const (
	lockKey      = "holdfast/lock"
	tokensKey    = "holdfast/tokens"
	entryPrefix  = "holdfast/contender-"
	expiryPrefix = "holdfast/expiry-"
)

// record is an immutable snapshot of a lock. Its version is zero if the Lease does not exist.
type record struct {
	version
	name   string
	spec   spec
	tokens tokenRange
	queue  queue
}

// parseRecord decodes a lock's Lease. It fails for any other Lease, including a copy under another name.
func parseRecord(l *lease) (*record, error) {
	annotations := l.Metadata.Annotations
	r := &record{version: l.Metadata.version, name: annotations[lockKey], spec: l.Spec}
	_, ok := cutNumbers(annotations[tokensKey], &r.tokens.last, &r.tokens.end)
	if !ok || !l.managed() || l.Metadata.Name != leaseName(r.name) {
		return nil, l.foreignError()
	}
	for key, value := range annotations {
		if id, found := strings.CutPrefix(key, entryPrefix); found {
			e, valid := parseEntry(value, annotations[expiryPrefix+id])
			if !valid {
				return nil, l.foreignError()
			}
			r.queue = append(r.queue, e)
		}
	}
	slices.SortFunc(r.queue, func(a, b *entry) int {
		return cmp.Or(
			cmp.Compare(cmp.Or(a.token, math.MaxInt64), cmp.Or(b.token, math.MaxInt64)), cmp.Compare(a.joined, b.joined))
	})
	return r, nil
}

func (r *record) exists() bool { return r.UID != "" }

// cutNumbers parses the space-separated integers at the start of text and returns the rest.
func cutNumbers(text string, numbers ...*int64) (rest string, ok bool) {
	for _, n := range numbers {
		var field string
		var err error
		field, text, _ = strings.Cut(text, " ")
		if *n, err = strconv.ParseInt(field, 10, 64); err != nil {
			return "", false
		}
	}
	return text, true
}

// entry is a holder or a waiter. It is immutable.
type entry struct {
	token        int64 // also determines the queue position; zero until assigned
	joined       int64 // Unix microseconds
	limit        int
	owner, label string
	expiry       expiry.Stamp
}

func parseEntry(identity, expires string) (*entry, bool) {
	var e entry
	var limit int64
	rest, identityOK := cutNumbers(identity, &e.token, &e.joined, &limit)
	e.limit = int(limit)
	e.owner, e.label, _ = strings.Cut(rest, " ")
	err := e.expiry.UnmarshalText([]byte(expires))
	return &e, identityOK && err == nil
}

// identity returns the stored form of everything but the expiry. Assigning a token does not change its length.
func (e *entry) identity() string {
	return fmt.Sprintf("%017d %d %d %s %s", e.token, e.joined, e.limit, e.owner, e.label)
}

func (e *entry) identityKey() string { return entryPrefix + hash(e.owner) }
func (e *entry) expiryKey() string   { return expiryPrefix + hash(e.owner) }

// queue lists entries in token order, followed by those without a token. A new token exceeds all earlier ones, so an
// entry that holds the lock in any snapshot holds it until the entry is removed.
type queue []*entry

// find returns the owner's entry, or nil. A nonzero token must match too.
func (q queue) find(owner string, token uint64) *entry {
	for _, e := range q {
		if e.owner == owner && (token == 0 || token == uint64(e.token)) {
			return e
		}
	}
	return nil
}

// admitted returns the entries that hold the lock, or will as soon as they have a token.
func (q queue) admitted() queue {
	return q[:driver.CountHolders(q, func(e *entry) int { return e.limit })]
}

func (q queue) holds(e *entry) bool { return e.token != 0 && slices.Contains(q.admitted(), e) }

// wouldAdmit reports whether a new entry with the given limit would hold the lock.
func (q queue) wouldAdmit(limit int) bool {
	return len(append(slices.Clip(q), &entry{limit: limit}).admitted()) > len(q)
}

// stamps returns the expiry of each entry.
func (q queue) stamps() []expiry.Stamp {
	stamps := make([]expiry.Stamp, len(q))
	for i, e := range q {
		stamps[i] = e.expiry
	}
	return stamps
}

// partition separates the entries that are still valid from those that have expired.
func (q queue) partition(o *expiry.Observer, now *expiry.Reading) (live, expired queue) {
	for _, e := range q {
		if o.Remaining(e.expiry, now) > 0 {
			live = append(live, e)
		} else {
			expired = append(expired, e)
		}
	}
	return live, expired
}

// spec describes the first holder.
func (q queue) spec() spec {
	if len(q) == 0 {
		return spec{}
	}
	first := q[0]
	s := spec{
		HolderIdentity:       cmp.Or(first.label, "(no label)"),
		RenewTime:            first.expiry.Start().UTC().Format("2006-01-02T15:04:05.000000Z"),
		LeaseDurationSeconds: int32(min(max(math.Ceil(first.expiry.Duration().Seconds()), 1), math.MaxInt32)),
	}
	if others := len(q.admitted()) - 1; others > 0 {
		s.HolderIdentity += fmt.Sprintf(" and %d more", others)
	}
	return s
}
