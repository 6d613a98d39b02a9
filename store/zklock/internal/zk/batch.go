package zk

import (
	"context"
	"slices"
)

// Together carries out a write, and then perhaps a GetChildren. Those that goroutines begin while others are under way
// are sent as one request with all writes and one with all reads, which costs the servers little more than one of each.
// Since all nodes of a request are made by one transaction, it has no list twice.
func (s *Session) Together(ctx context.Context, ops ...Op) ([]Reply, error) {
	return s.groups.Do(ctx, string(ops[len(ops)-1].body), ops, s.sendAll)
}

func (s *Session) sendAll(ctx context.Context, groups [][]Op) ([][]Reply, error) {
	if len(groups) == 1 {
		replies, err := s.Do(ctx, groups[0]...)
		return [][]Reply{replies}, err
	}
	var writes, reads []Op
	for _, g := range groups {
		writes, reads = append(writes, g[0]), append(reads, g[1:]...)
	}
	ops := []Op{multi(opMulti, writes)}
	if reads != nil {
		ops = append(ops, multi(opMultiRead, reads))
	}
	replies, err := s.Do(ctx, ops...)
	if err != nil {
		return nil, err
	}
	made, lists := replies[0].parts(len(writes)), replies[len(replies)-1].parts(len(reads))
	if slices.ContainsFunc(made, func(r Reply) bool { return r.Err != nil }) {
		return nil, nil // one of them is refused
	}
	answers := make([][]Reply, len(groups))
	for i, g := range groups {
		n := len(g) - 1
		answers[i], lists = slices.Concat(made[i:i+1], lists[:n]), lists[n:]
	}
	return answers, nil
}
