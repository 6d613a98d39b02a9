package etcdlock

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// A key consists of rootPrefix, the lock name, a separator and an ID. The separators are control characters, which
// cannot occur in a name.
const (
	rootPrefix      = "holdfast/"
	entrySeparator  = "\n" // followed by the owner
	markerSeparator = "\t" // followed by the ID of a canceled request
)

func queuePrefix(name string) string { return rootPrefix + name + entrySeparator }

// defaultKey returns the key for r's entry. The actual key has a suffix if a delayed release by the same owner still
// occupies this one.
func defaultKey(r *driver.Request) string { return queuePrefix(r.Name) + r.Owner }

// lockName returns the lock name in an entry's key, and false for any other key.
func lockName(key string) (string, bool) {
	name, _, ok := strings.Cut(strings.TrimPrefix(key, rootPrefix), entrySeparator)
	return name, ok
}

// getOwned returns the operation that reads the keys of r's owner: its entry, and any delayed releases.
func getOwned(r *driver.Request) clientv3.Op {
	return clientv3.OpGet(defaultKey(r), clientv3.WithPrefix())
}

// An entry is one version of a holder's or waiter's key. It is immutable once it has been written.
type entry struct {
	key         string
	token       int64 // the revision that created the key
	modRevision int64
	lease       lease

	owner    string
	limit    int
	label    string
	position position

	// No safety property depends on these fields. The times are Unix milliseconds on the writer's clock.
	ttl                  time.Duration
	createdAt, expiresAt int64
}

func newEntry(key string, r *driver.Request, l lease) *entry {
	now := time.Now()
	return &entry{
		key: key, lease: l, owner: r.Owner, limit: r.Limit, label: r.Label,
		ttl: r.TTL, createdAt: now.UnixMilli(), expiresAt: now.Add(r.TTL).UnixMilli(),
	}
}

func (e *entry) exclusive() bool { return e.limit == driver.ExclusiveLimit }
func (e *entry) shared() bool    { return e.limit == driver.SharedLimit }
func (e *entry) semaphore() bool { return !e.exclusive() && !e.shared() }

// retired reports whether a delayed release has replaced the owner that is part of e's key.
func (e *entry) retired() bool { return !strings.HasPrefix(e.id(), e.owner) }

// id returns the part of e's key that follows the lock name.
func (e *entry) id() string {
	_, id, _ := strings.Cut(e.key, entrySeparator)
	return id
}

// prefix returns the key prefix of e's queue.
func (e *entry) prefix() string { return strings.TrimSuffix(e.key, e.id()) }

// kind returns the two digits that begin e's value, and are followed by its creation time. Sorting a queue by value
// therefore puts shared entries first and the most recent exclusive entry last. The second digit is 0 during a delayed
// release.
func (e *entry) kind() string {
	mode := "2"
	switch {
	case e.shared():
		mode = "1"
	case e.exclusive():
		mode = "3"
	}
	if e.retired() {
		return mode + "0"
	}
	return mode + "1"
}

// parseEntry decodes a key written by [entry.put]. A value without a limit counts as an exclusive lock.
func parseEntry(kv *mvccpb.KeyValue) *entry {
	rest := string(kv.Value)
	nextField := func() (field string) {
		field, rest, _ = strings.Cut(rest, " ")
		return field
	}
	nextInt := func() int64 {
		n, _ := strconv.ParseInt(nextField(), 10, 64)
		return n
	}
	e := &entry{key: string(kv.Key), token: kv.CreateRevision, modRevision: kv.ModRevision}
	nextField() // the kind, which follows from the other fields
	e.createdAt = nextInt()
	e.owner = nextField()
	e.limit = cmp.Or(int(nextInt()), driver.ExclusiveLimit)
	e.ttl, _ = time.ParseDuration(nextField())
	e.expiresAt = nextInt()
	e.lease.id = clientv3.LeaseID(kv.Lease)
	e.lease.seconds = nextInt()
	e.lease.term = uint64(nextInt())
	e.position = parsePosition(nextField())
	e.label = rest
	return e
}

// put returns the operation that writes e.
func (e *entry) put() clientv3.Op {
	value := fmt.Sprintf("%s %013d %s %d %v %d %d %d %v %s",
		e.kind(), e.createdAt, e.owner, e.limit, e.ttl, e.expiresAt, e.lease.seconds, e.lease.term, e.position, e.label)
	return clientv3.OpPut(e.key, value, clientv3.WithLease(e.lease.id))
}

// exists returns conditions that are true while e's key has the same token and owner. Only a delayed release changes
// the owner, and it also changes the kind.
func (e *entry) exists() []clientv3.Cmp {
	return []clientv3.Cmp{
		clientv3.Compare(clientv3.CreateRevision(e.key), "=", e.token),
		// etcd cannot compare a prefix of a value, so these two test for the equivalent range.
		clientv3.Compare(clientv3.Value(e.key), ">", e.kind()),
		clientv3.Compare(clientv3.Value(e.key), "<", clientv3.GetPrefixRangeEnd(e.kind())),
	}
}

// unchanged returns the condition that e is the current version of its key.
func (e *entry) unchanged() []clientv3.Cmp {
	return []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(e.key), "=", e.modRevision)}
}

// deletedBy reports whether event is the deletion of e, and not of an earlier entry with the same key.
func (e *entry) deletedBy(event *clientv3.Event) bool {
	return e.key == string(event.Kv.Key) && e.token < event.Kv.ModRevision
}

// matches reports whether e is the entry that h refers to.
func (e *entry) matches(h *driver.Hold) bool {
	name, _ := lockName(e.key)
	return name == h.Name && e.owner == h.Owner && (h.Token == 0 || h.Token == uint64(e.token))
}

func (e *entry) contender() driver.Contender {
	return driver.Contender{
		Label: e.label, Owner: e.owner, Limit: e.limit, Token: uint64(e.token), TTL: e.ttl,
		Age:       max(time.Since(time.UnixMilli(e.createdAt)), 0),
		ExpiresIn: max(time.Until(time.UnixMilli(e.expiresAt)), 0),
	}
}
