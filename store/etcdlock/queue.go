package etcdlock

import (
	"cmp"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// A queue lists the holders and waiters of one lock in arrival order.
type queue []*entry

func getQueue(name string) clientv3.Op {
	return clientv3.OpGet(queuePrefix(name), clientv3.WithPrefix())
}

func parseQueue(kvs []*mvccpb.KeyValue) queue {
	q := make(queue, len(kvs))
	for i, kv := range kvs {
		q[i] = parseEntry(kv)
	}
	slices.SortFunc(q, func(a, b *entry) int { return cmp.Compare(a.token, b.token) })
	return q
}

// index returns the position of owner's entry, or -1 if there is none.
func (q queue) index(owner string) int {
	return slices.IndexFunc(q, func(e *entry) bool { return e.owner == owner })
}

func (q queue) hasKey(key string) bool {
	return slices.ContainsFunc(q, func(e *entry) bool { return e.key == key })
}

// holders returns the number of entries that hold the lock.
func (q queue) holders() int { return driver.CountHolders(q, func(e *entry) int { return e.limit }) }

// admits reports whether r would be granted immediately if it joined the queue.
func (q queue) admits(r *driver.Request) bool {
	return append(slices.Clip(q), &entry{limit: r.Limit}).holders() > len(q)
}

// lastToken returns the token of the newest entry, or 0 if the queue is empty.
func (q queue) lastToken() int64 {
	if len(q) == 0 {
		return 0
	}
	return q[len(q)-1].token
}

// secondBlocker returns the second nearest of the entries that must leave before the waiter at position i can be
// granted the lock. It returns nil if there are fewer than two.
func (q queue) secondBlocker(i int) *entry {
	blockers := 0
	for _, e := range slices.Backward(q[:i]) {
		if q[i].limit == 1 || e.limit == 1 {
			if blockers++; blockers == 2 {
				return e
			}
		}
	}
	return nil
}

// remove applies a deletion reported by a watch. It ignores the deletion of an earlier entry with the same key.
func (q queue) remove(deleted *mvccpb.KeyValue) queue {
	return slices.DeleteFunc(q, func(e *entry) bool {
		return e.key == string(deleted.Key) && e.token < deleted.ModRevision
	})
}

func (q queue) lockInfo(name string) driver.LockInfo {
	contenders := make([]driver.Contender, len(q))
	for i, e := range q {
		contenders[i] = e.contender()
	}
	n := q.holders()
	return driver.LockInfo{Name: name, Holders: contenders[:n:n], Waiters: contenders[n:]}
}
