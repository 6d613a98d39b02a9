package etcdlock

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/holdfast-go/holdfast/driver"
)

// do carries out a delete or a transaction on the keys of a name. Two of the same name are never sent as one, in which
// their keys would have the same revision.
func (s *Store) do(ctx context.Context, name string, write clientv3.Op) (clientv3.OpResponse, error) {
	answer, err := s.writes.Do(ctx, name, write, s.send)
	if err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mark = rand.Text()
	}
	return answer, err
}

func (s *Store) send(ctx context.Context, writes []clientv3.Op) ([]clientv3.OpResponse, error) {
	if len(writes) == 1 {
		answer, err := s.client.Do(ctx, writes[0])
		return []clientv3.OpResponse{answer}, err
	}
	all, err := s.client.Txn(ctx).Then(writes...).Commit()
	if err != nil && !errors.Is(failure(err), driver.ErrUnavailable) {
		return nil, nil // one of them is refused
	}
	answers := make([]clientv3.OpResponse, len(writes))
	for i := 0; i < len(writes) && err == nil; i++ {
		if txn := all.Responses[i].GetResponseTxn(); txn != nil {
			answers[i] = (*clientv3.TxnResponse)(txn).OpResponse()
		} else {
			answers[i] = (*clientv3.DeleteResponse)(all.Responses[i].GetResponseDeleteRange()).OpResponse()
		}
	}
	return answers, err
}

// keyOf gives the key of a party. Until a compaction the server reads also the keys that were deleted, so those
// that were released are used again. After a write without an answer, which may still arrive, new ones are made.
func (s *Store) keyOf(r *driver.Request) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.keys[r.ID()]
	for i := 0; k == "" || s.owners[k] != r.ID() && s.owners[k] != ""; i++ {
		k = keysOf(r.Name) + strconv.Itoa(i) + s.mark
	}
	s.keys[r.ID()], s.owners[k] = k, r.ID()
	return k
}

// take gives the key of a party, which is to be deleted, or "".
func (s *Store) take(r *driver.Request) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.keys[r.ID()]
	delete(s.keys, r.ID())
	return k
}

// free lets a key be used again.
func (s *Store) free(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.owners, key)
}
