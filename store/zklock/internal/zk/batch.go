package zk

import (
	"context"
	"slices"
)

// DoBatched is like Do for a Create followed by a GetChildren, or for a MarkAndDelete. Concurrent calls are combined
// into one multi-write and one multi-read, which cost the servers little more than a single call. Nodes created
// together share a zxid, so calls that list the same directory are never combined.
func (s *Session) DoBatched(ctx context.Context, ops ...Op) ([]Reply, error) {
	return s.batches.Do(ctx, string(ops[len(ops)-1].body), ops, s.sendBatch)
}

func (s *Session) sendBatch(ctx context.Context, calls [][]Op) ([][]Reply, error) {
	if len(calls) == 1 {
		replies, err := s.Do(ctx, calls[0]...)
		if err == nil && calls[0][0].code == opMulti {
			replies[0].Err = replies[0].multiErr(len(calls[0][0].parts))
		}
		return [][]Reply{replies}, err
	}
	var writes, reads []Op
	for _, call := range calls {
		writes, reads = append(writes, call[0].flatten()...), append(reads, call[1:]...)
	}
	ops := []Op{Transaction(writes...)}
	if reads != nil {
		ops = append(ops, multi(opMultiRead, reads))
	}
	replies, err := s.Do(ctx, ops...)
	if err != nil {
		return nil, err
	}
	written, lists := replies[0].parts(len(writes)), replies[len(replies)-1].parts(len(reads))
	if slices.ContainsFunc(written, func(r Reply) bool { return r.Err != nil }) {
		return nil, nil // one write failed the transaction, so each is retried separately
	}
	results := make([][]Reply, len(calls))
	for i, call := range calls {
		n := len(call) - 1
		results[i] = slices.Concat(written[:1], lists[:n])
		written, lists = written[len(call[0].flatten()):], lists[n:]
	}
	return results, nil
}
