package etcdlock

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// root is what all keys begin with. A key is root, the name, a line feed, and something that no other client uses.
const root = "holdfast/"

func keysOf(name string) string { return root + name + "\n" }

// value is the owner, the limit, the TTL, the time by the client's clock, and the label.
func value(r *driver.Request) string {
	now := time.Now().UTC().Truncate(time.Millisecond).Format(time.RFC3339Nano)
	return strings.Join([]string{r.Owner, strconv.Itoa(cmp.Or(r.Limit, 1)), r.TTL.String(), now, r.Label}, " ")
}

type party struct {
	driver.Contender
	key   string
	lease clientv3.LeaseID
}

// line is who holds a name or waits for it, in order of arrival.
type line []party

func newLine(kvs []*mvccpb.KeyValue) line {
	l := make(line, len(kvs))
	for i, kv := range kvs {
		words := append(strings.SplitN(string(kv.Value), " ", 5), "", "", "", "")
		p := party{key: string(kv.Key), lease: clientv3.LeaseID(kv.Lease)}
		p.Owner = words[0]
		p.Limit, _ = strconv.Atoi(words[1])
		p.TTL, _ = time.ParseDuration(words[2])
		if since, err := time.Parse(time.RFC3339, words[3]); err == nil {
			p.Age = max(0, time.Since(since))
		}
		p.Label, p.Token = words[4], uint64(kv.CreateRevision)
		l[i] = p
	}
	slices.SortFunc(l, func(a, b party) int { return cmp.Compare(a.Token, b.Token) })
	return l
}

func (l line) index(owner string) int {
	return slices.IndexFunc(l, func(p party) bool { return p.Owner == owner })
}

// created is true while the key is that of the same party.
func created(p party) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(p.key), "=", int64(p.Token))
}

func (l line) holders() int { return driver.CountHolders(l, func(p party) int { return p.Limit }) }

// admits tells whether r would hold if it came now.
func (l line) admits(r *driver.Request) bool {
	next := party{Contender: driver.Contender{Limit: cmp.Or(r.Limit, 1)}}
	return append(slices.Clip(l), next).holders() > len(l)
}

func (l line) held() error { return driver.HeldError(l[0].Label) }

// before tells what the waiter at i must wait for: that so many keys end which begin with key.
func (l line) before(i int) (key string, ends int) {
	own := l[i].Limit
	for _, p := range slices.Backward(l[:i]) {
		if own == 1 || p.Limit == 1 {
			return p.key, 1
		}
	}
	name, _, _ := strings.Cut(l[i].key, "\n")
	if own > 0 {
		ends = i + 1 - own
	}
	return name + "\n", max(ends, 1)
}

// List implements [driver.Store]. Ages are by the clocks of those who hold and wait.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		from := root + prefix
		if exact {
			from = keysOf(prefix)
		}
		end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(from))
		var one []*mvccpb.KeyValue // what was read of a name
		const page = 1000
		for more := true; more; {
			kvs, err := s.get(ctx, patience, clientv3.OpGet(from, end, clientv3.WithLimit(page)))
			if err != nil {
				yield(driver.LockInfo{Name: prefix}, err)
				return
			}
			for _, kv := range kvs {
				if len(one) > 0 && nameOf(kv) != nameOf(one[0]) {
					if !yield(record(one), nil) {
						return
					}
					one = nil
				}
				one = append(one, kv)
				from = string(kv.Key) + "\x00"
			}
			more = len(kvs) == page
		}
		if len(one) > 0 {
			yield(record(one), nil)
		}
	}
}

func nameOf(kv *mvccpb.KeyValue) string {
	name, _, _ := strings.Cut(string(kv.Key[len(root):]), "\n")
	return name
}

func record(kvs []*mvccpb.KeyValue) driver.LockInfo {
	l := newLine(kvs)
	all, n := make([]driver.Contender, len(l)), l.holders()
	for i, p := range l {
		all[i] = p.Contender
	}
	return driver.LockInfo{Name: nameOf(kvs[0]), Holders: all[:n:n], Waiters: all[n:]}
}
