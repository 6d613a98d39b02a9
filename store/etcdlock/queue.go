package etcdlock

import (
	"cmp"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// A queue lists holders and waiters of one lock, or some of them, in arrival order.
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

// rangeQueue returns the entries that a get in a transaction has read.
func rangeQueue(response *pb.ResponseOp) queue {
	return parseQueue(response.GetResponseRange().GetKvs())
}

// find returns the first entry for which match is true, or nil.
func (q queue) find(match func(*entry) bool) *entry {
	if i := slices.IndexFunc(q, match); i >= 0 {
		return q[i]
	}
	return nil
}

// holders returns the number of entries that hold the lock.
func (q queue) holders() int { return driver.CountHolders(q, func(e *entry) int { return e.limit }) }

// admits reports whether an entry with the given limit holds the lock if exactly q is ahead of it.
func (q queue) admits(limit int) bool {
	return append(slices.Clip(q), &entry{limit: limit}).holders() > len(q)
}

func (q queue) lockInfo(name string) driver.LockInfo {
	contenders := make([]driver.Contender, len(q))
	for i, e := range q {
		contenders[i] = e.contender()
	}
	n := q.holders()
	return driver.LockInfo{Name: name, Holders: contenders[:n:n], Waiters: contenders[n:]}
}
