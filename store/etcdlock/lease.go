package etcdlock

import (
	"context"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/holdfast-go/holdfast/driver"
)

// lease is what is known of the lease of this client. It is not changed, but replaced.
type lease struct {
	id     clientv3.LeaseID
	ttl    time.Duration
	sent   driver.Instant  // before the request that renewed it last
	owners map[string]bool // the ids of the keys that it had after that
}

// session gives the lease of this client, renewed by a request that was sent at the given instant or later. One
// request serves all who ask meanwhile.
func (s *Store) session(ctx context.Context, ttl time.Duration, renewed driver.Instant) (*lease, error) {
	if l := s.lease.Load(); l != nil && l.sent >= renewed {
		return l, nil
	}
	ctx, cancel := context.WithTimeout(ctx, ttl/3)
	defer cancel()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, s.fail(ctx.Err())
	}
	l := s.lease.Load()
	if l != nil && l.sent >= renewed {
		return l, nil
	}
	next := &lease{sent: driver.Now(), owners: map[string]bool{}}
	if l != nil {
		short, cancel := context.WithTimeout(ctx, ttl/6) // a silent server leaves time to try others
		seconds, err := s.keepAlive(short, l.id)
		cancel()
		if err == nil && seconds > 0 {
			next.id, next.ttl = l.id, time.Duration(seconds)*time.Second
			err = s.readKeys(ctx, next)
		}
		if err != nil {
			return nil, s.fail(err)
		}
	}
	if next.id == 0 {
		granted, err := s.client.Grant(ctx, int64((ttl+time.Second-1)/time.Second))
		if err != nil {
			return nil, s.fail(err)
		}
		next.id, next.ttl = granted.ID, time.Duration(granted.TTL)*time.Second
	}
	s.lease.Store(next)
	return next, nil
}

// readKeys reads the keys of a lease. It deletes those that are released: their put came late, or their release
// was not answered.
func (s *Store) readKeys(ctx context.Context, l *lease) error {
	answer, err := s.client.TimeToLive(ctx, l.id, clientv3.WithAttachedKeys())
	if err != nil {
		return err
	}
	var late []string
	s.mu.Lock()
	for _, k := range answer.Keys {
		if owner := s.owners[string(k)]; owner != "" {
			l.owners[owner] = true
		} else if !strings.HasSuffix(string(k), s.mark) { // else it was released now, and may be used again
			late = append(late, string(k))
		}
	}
	s.mu.Unlock()
	for _, k := range late {
		if _, err = s.client.Delete(ctx, k); err != nil {
			return err
		}
	}
	return nil
}

type keepAliveStream = pb.Lease_LeaseKeepAliveClient

// keepAlive renews a lease and gives its TTL in seconds, 0 if it is gone. The stream for it stays open, since each new
// one costs a login. The caller has the turn.
func (s *Store) keepAlive(ctx context.Context, id clientv3.LeaseID) (seconds int64, err error) {
	old, life := s.keepAlives != nil, context.Background()
	if !old {
		life, s.endKeepAlives = context.WithCancel(life)
	}
	defer context.AfterFunc(ctx, s.endKeepAlives)()
	if !old {
		s.keepAlives, err = pb.NewLeaseClient(s.client.ActiveConnection()).LeaseKeepAlive(life)
	}
	if err == nil {
		err = s.keepAlives.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)})
	}
	var answer *pb.LeaseKeepAliveResponse
	if err == nil {
		answer, err = s.keepAlives.Recv()
	}
	if err == nil {
		return answer.TTL, nil
	}
	s.endKeepAlives()
	s.keepAlives = nil
	if old && ctx.Err() == nil { // its server was started again, or its login has run out
		return s.keepAlive(ctx, id)
	}
	return 0, err
}

// watch tells of the ends of keys that begin with key.
type watch struct {
	key    string
	events clientv3.WatchChan
	cancel context.CancelFunc
	stream int64
}

// watch returns when the watch has begun or failed. Watches share a stream, which keeps the login that it began
// with, so that of a failed one is not used again.
func (s *Store) watch(ctx context.Context, r *driver.Request, key string) watch {
	w := watch{key: key, stream: s.streams.Load()}
	ctx = metadata.AppendToOutgoingContext(clientv3.WithRequireLeader(ctx), "holdfast", strconv.FormatInt(w.stream, 10))
	ctx, w.cancel = context.WithCancel(ctx)
	defer time.AfterFunc(r.TTL/3, w.cancel).Stop()
	w.events = s.client.Watch(ctx, key, clientv3.WithPrefix(), clientv3.WithFilterPut())
	return w
}

// await returns after so many ends, or when there is another reason to look at the line.
func (s *Store) await(ctx context.Context, r *driver.Request, place int64, w *watch, ends int) error {
	ticker := time.NewTicker(r.TTL / 3)
	defer ticker.Stop()
	for ends > 0 {
		select {
		case answer := <-w.events:
			if len(answer.Events) == 0 { // it failed, or ctx has ended
				if w.key = ""; driver.SleepJitter(ctx, 100*time.Millisecond) {
					s.streams.CompareAndSwap(w.stream, w.stream+1)
				}
				return nil
			}
			ends -= len(answer.Events)
		case <-ticker.C:
			l, err := s.session(ctx, r.TTL, driver.Now().Add(-r.TTL/6))
			if err != nil || !l.owners[r.ID()] || w.key == keysOf(r.Name) {
				return err
			}
			// The server of the watch may stand still.
			kvs, err := s.get(ctx, r.TTL/3, clientv3.OpGet(w.key, clientv3.WithMaxCreateRev(place)))
			if err != nil || len(kvs) == 0 {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
	return nil
}
