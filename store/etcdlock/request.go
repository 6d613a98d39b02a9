package etcdlock

import (
	"context"
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-go/holdfast/driver/netcall"
)

// A txnResult is the outcome of one transaction.
type txnResult struct {
	*pb.TxnResponse

	resent bool // an earlier copy of the request got no response, and may have been applied or still be in flight
}

// admit runs an operation, which may consist of several requests, once the gate has a slot for it.
//
// The operation does not get the gate's context, whose timeout would be too short for several round trips over a slow
// network. Each request has its own instead; see requestContext.
func (c *cluster) admit(ctx context.Context, operation func(context.Context) error) error {
	return c.gate.Do(ctx, func(context.Context) error { return operation(ctx) })
}

// admitRelease is like admit for a release.
func (c *cluster) admitRelease(ctx context.Context, operation func(context.Context) error) error {
	return c.gate.Release(ctx, func(context.Context) error { return operation(ctx) })
}

type untimedKey struct{}

// untimed returns a context whose requests run for as long as ctx allows.
func untimed(ctx context.Context) context.Context { return context.WithValue(ctx, untimedKey{}, true) }

// requestContext returns the context for one request. It times out after driver.RequestTimeout unless ctx is untimed.
func requestContext(ctx context.Context) (context.Context, context.CancelFunc) {
	if ctx.Value(untimedKey{}) != nil {
		return ctx, func() {}
	}
	return netcall.WithRequestTimeout(ctx)
}

// commit sends one transaction, which must be safe to apply twice.
func (c *cluster) commit(ctx context.Context, txn clientv3.Op) (result txnResult, err error) {
	result.resent, err = c.do(ctx, func(ctx context.Context, m *member) error {
		response, err := m.kv.Do(ctx, txn)
		result.TxnResponse = (*pb.TxnResponse)(response.Txn())
		return err
	})
	return result, err
}

// write is like commit, but nests concurrent transactions in a single request. etcd evaluates all their conditions
// before it applies any of them, so transactions that could conflict must have the same conflictKey.
func (c *cluster) write(ctx context.Context, conflictKey string, txn clientv3.Op) (txnResult, error) {
	ctx, cancel := requestContext(ctx)
	defer cancel()
	return c.writes.Do(ctx, conflictKey, txn, c.sendWrites)
}

func (c *cluster) sendWrites(ctx context.Context, txns []clientv3.Op) ([]txnResult, error) {
	ctx = untimed(ctx) // it ends when the last caller has given up
	if len(txns) == 1 {
		result, err := c.commit(ctx, txns[0])
		return []txnResult{result}, err
	}
	outer, err := c.commit(ctx, clientv3.OpTxn(nil, txns, nil))
	if isInconclusive(err) {
		return nil, err
	}
	// The results stay nil if the server rejected the batch, which is then retried one by one. The cause may be a single
	// write, such as a put to a full database among releases.
	var results []txnResult
	for _, response := range outer.GetResponses() {
		results = append(results, txnResult{response.GetResponseTxn(), outer.resent})
	}
	return results, nil
}

// read performs a linearizable get.
func (c *cluster) read(ctx context.Context, get clientv3.Op) (*pb.RangeResponse, error) {
	var response clientv3.OpResponse
	_, err := c.do(ctx, func(ctx context.Context, m *member) (err error) {
		response, err = m.kv.Do(ctx, get)
		return err
	})
	return (*pb.RangeResponse)(response.Get()), err
}

// targetPageBytes is the size of response that scan aims for.
const targetPageBytes = 4 << 20

// scan yields the keys under prefix in order, in pages of minPage to maxPage keys. Each page is admitted separately.
//
// etcd counts the rest of the range for every page, so small pages are slow. But it can limit a page only by the number
// of keys, so scan estimates from each page how many fit in the next. Reading only the keys ahead would be no safer,
// because the server loads the values all the same.
func (c *cluster) scan(ctx context.Context, prefix string, minPage, maxPage int) iter.Seq2[*mvccpb.KeyValue, error] {
	return func(yield func(*mvccpb.KeyValue, error) bool) {
		from, end := prefix, clientv3.GetPrefixRangeEnd(prefix)
		limit, maxLimit := minPage, maxPage
		for {
			page, err := c.readPage(ctx, from, end, limit)
			if err != nil && limit > minPage {
				// Large values may have followed small ones, and exceeded the request timeout or the client's receive limit.
				// A real outage looks the same, so it takes one more attempt to report.
				limit, maxLimit = minPage, minPage
				continue
			}
			if err != nil {
				yield(nil, err)
				return
			}
			for _, kv := range page.Kvs {
				if !yield(kv, nil) {
					return
				}
				from = string(kv.Key) + "\x00"
			}
			if !page.More {
				return
			}
			fitting := int(int64(len(page.Kvs)) * targetPageBytes / int64(proto.Size(page)))
			limit = min(max(fitting, minPage), maxLimit)
		}
	}
}

// readPage reads up to limit keys, beginning at from and stopping before end.
func (c *cluster) readPage(ctx context.Context, from, end string, limit int) (page *pb.RangeResponse, err error) {
	err = c.admit(ctx, func(ctx context.Context) error {
		page, err = c.read(ctx, clientv3.OpGet(from, clientv3.WithRange(end), clientv3.WithLimit(int64(limit))))
		return err
	})
	return page, err
}
