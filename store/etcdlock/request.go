package etcdlock

import (
	"context"
	"iter"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// A txnResult is the outcome of one transaction.
type txnResult struct {
	*pb.TxnResponse

	resent bool // an earlier copy of the request got no response, and may have been applied or still be in flight
}

// keyValues returns the keys read by the transaction's last operation.
func (r txnResult) keyValues() []*mvccpb.KeyValue {
	return r.Responses[len(r.Responses)-1].GetResponseRange().GetKvs()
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
	return c.writes.Do(ctx, conflictKey, txn, c.sendWrites)
}

func (c *cluster) sendWrites(ctx context.Context, txns []clientv3.Op) ([]txnResult, error) {
	if len(txns) == 1 {
		result, err := c.commit(ctx, txns[0])
		return []txnResult{result}, err
	}
	outer, err := c.commit(ctx, clientv3.OpTxn(nil, txns, nil))
	if isTemporary(err) {
		return nil, err
	}
	var results []txnResult // stays nil if the server rejected the batch, which is then retried one by one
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

// scan yields the keys under prefix in order, reading pageSize of them at a time.
func (c *cluster) scan(ctx context.Context, prefix string, pageSize int64) iter.Seq2[*mvccpb.KeyValue, error] {
	return func(yield func(*mvccpb.KeyValue, error) bool) {
		from, end := prefix, clientv3.GetPrefixRangeEnd(prefix)
		for {
			page, err := c.read(ctx, clientv3.OpGet(from, clientv3.WithRange(end), clientv3.WithLimit(pageSize)))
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
		}
	}
}

// putInBackground creates an empty key that expires with l. It keeps retrying for the lifetime of l, or until the
// cluster is closed.
func (c *cluster) putInBackground(key string, l lease) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return
	}
	c.wg.Go(func() {
		ctx, cancel := context.WithTimeout(c.ctx, time.Duration(l.seconds)*time.Second)
		defer cancel()
		txn := clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut(key, "", clientv3.WithLease(l.id))}, nil)
		for {
			if _, err := c.write(ctx, key, txn); !isTemporary(err) || !driver.SleepJitter(ctx, retryInterval) {
				return
			}
		}
	})
}
