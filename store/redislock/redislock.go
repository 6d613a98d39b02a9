// Package redislock keeps locks in Redis 6.2 or later, or in Valkey: one server, a master that Sentinel watches,
// or a Cluster.
//
//	locks, err := redislock.Open(ctx, "redis://127.0.0.1:6379", nil)
//
// Around the program's own client of rueidis it is holdfast.New(redislock.New(client), nil). Package goredislock
// does the same for go-redis.
package redislock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/holdfast-go/holdfast/driver"
)

// Store is a lock store in Redis.
type Store struct {
	client                         Client
	info                           driver.Info
	acquire, renew, release, lists *script
	answered                       atomic.Bool // the last request was, so the client is connected

	channel string // on which the scripts call our waiters
	ctx     context.Context
	cancel  context.CancelFunc
	start   sync.Once      // of the subscription, by the first who must wait
	wg      sync.WaitGroup // the subscription

	mu      sync.Mutex
	waiters map[string]chan uint64 // by owner
	hears   bool                   // the subscription has begun
	refused error                  // why the server refuses it
}

// New makes a store around a client of rueidis, which stays open when the store is closed. The client should
// have the options AlwaysPipelining and PipelineMultiplex: -1.
func New(c rueidis.Client) *Store {
	return NewFromAdapter(client{Client: c}, c.Mode() == rueidis.ClientModeCluster)
}

// NewFromAdapter makes a store around any other client.
func NewFromAdapter(c Client, cluster bool) *Store {
	s := &Store{
		client:  c,
		acquire: newScript(acquireLua, cluster),
		renew:   newScript(renewLua, cluster),
		release: newScript(releaseLua, cluster),
		lists:   newScript(listLua, cluster),
		channel: "holdfast:" + rand.Text(),
		waiters: map[string]chan uint64{},
		info: driver.Info{
			Name: "redis", Class: driver.ClassC, MaxRenewBatch: 500, MinTTL: 100 * time.Millisecond,
			Shared: true, Semaphores: true, Fair: true, Fencing: true, Detach: true, List: true, Break: true,
		},
	}
	if cluster {
		s.info.Class = driver.ClassD
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// anyNumber stands for a limit of -1, so that limits can be compared.
const anyNumber = 1_000_000_000

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if !r.Wait {
		h, _, err := s.ask(ctx, r, "-")
		return h, err
	}
	called := s.await(r.Owner)
	defer s.forget(r.Owner)
	var held error
	for {
		channel, refused := s.subscription()
		h, wait, err := s.ask(ctx, r, channel)
		if !errors.Is(err, driver.ErrHeld) {
			if err != nil && held != nil && ctx.Err() != nil {
				err = held
			}
			return h, err
		}
		if refused != nil {
			return nil, refused
		}
		held = err
		s.start.Do(func() { s.wg.Go(s.subscribe) })
		timer := time.NewTimer(wait)
		select {
		case token := <-called:
			if h != nil && token == h.Token {
				timer.Stop()
				return h, nil
			}
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return nil, held
		}
		timer.Stop()
	}
}

// ask asks for a name once. With ErrHeld it gives the hold that r will have when it is called by its token, and tells
// after how long to ask again. Without a channel, "-", r gets no place in the queue, for nobody could call it.
func (s *Store) ask(ctx context.Context, r *driver.Request, channel string) (*driver.Hold, time.Duration, error) {
	limit := max(r.Limit, 1)
	if r.Limit < 0 {
		limit = anyNumber
	}
	since := driver.Now()
	h := &driver.Hold{Request: *r, ValidFrom: since}
	call := s.acquire.call(r.Name, r.Owner, strconv.Itoa(limit), millis(r.TTL), channel, r.Label)
	switch v := s.run(ctx, r.TTL/3, s.acquire, call)[0].(type) {
	case int64:
		h.Token = uint64(v)
		return h, 0, nil
	case []any:
		answer := texts(v)
		held := driver.HeldError(answer[0])
		if channel == "-" {
			return nil, r.TTL / 3, held
		}
		h.Token = uint64(number(answer[2]))
		return h, milliseconds(answer[1]), held
	case error:
		return nil, 0, v
	default:
		return nil, 0, fmt.Errorf("unexpected answer %v", v)
	}
}

func millis(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	calls := make([][]string, len(holds))
	for i, h := range holds {
		calls[i] = s.renew.call(h.Name, h.Owner, millis(h.Request.TTL))
	}
	return results(s.run(ctx, holds[0].Request.TTL/3, s.renew, calls...))
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	return results(s.run(ctx, time.Minute, s.release, s.release.call(h.Name, h.Owner)))[0]
}

func results(replies []any) []error {
	errs := make([]error, len(replies))
	for i, r := range replies {
		if err, ok := r.(error); ok {
			errs[i] = err
		} else if r == int64(0) {
			errs[i] = driver.ErrLost
		}
	}
	return errs
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info { return s.info }

// Close implements [driver.Store].
func (s *Store) Close() error {
	s.cancel()
	closed := make(chan struct{})
	go func() {
		s.wg.Wait()
		s.client.Close()
		close(closed)
	}()
	select {
	case <-closed:
	case <-time.After(time.Second): // the server is silent; the client gives up by itself
	}
	return nil
}
