// Package daemonlock takes locks through a holdfastd, so that programs need no way to its store. The daemon's HTTP
// API is in docs/daemon/running.md.
//
//	locks, err := daemonlock.Open(ctx, "holdfast://127.0.0.1", nil)
package daemonlock

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/handle"
)

// Store is a lock store behind a daemon.
type Store struct {
	client *http.Client
	base   string // what all URLs begin with
	token  func() (user, secret string, err error)
	info   driver.Info
	ttl    time.Duration // the longest that the daemon can keep
}

// lock is what the daemon tells of a lock that was taken or renewed.
type lock struct {
	ID     string `json:"id"`
	Token  uint64 `json:"token,string"`
	TTL    int64  `json:"ttl_ms"`
	Waited int64  `json:"waited_ms"`
}

// longestWait is what the daemon takes for one request.
const longestWait = time.Hour

// Acquire implements [driver.Store].
func (s *Store) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	if r.TTL/2 > s.ttl {
		return nil, fmt.Errorf("%w TTL %v: this daemon keeps locks for %v", driver.ErrInvalid, r.TTL, s.ttl)
	}
	// The first request tells whether the daemon answers, and whether the name is held.
	try, cancel := context.WithTimeout(ctx, r.TTL/3)
	defer cancel()
	h, err := s.ask(try, r, 0)
	for held := err; r.Wait && errors.Is(err, driver.ErrHeld); {
		h, err = s.ask(ctx, r, longestWait)
		if err != nil && !driver.SleepJitter(ctx, 10*time.Millisecond) {
			return nil, held
		}
	}
	return h, err
}

func (s *Store) ask(ctx context.Context, r *driver.Request, wait time.Duration) (*driver.Hold, error) {
	var l lock
	sent := driver.Now()
	err := s.call(ctx, http.MethodPost, "/v1/acquire", map[string]any{
		"name": r.Name, "request": r.Owner, "label": r.Label, "limit": r.Limit,
		"ttl_ms": r.TTL.Milliseconds(), "wait_ms": wait.Milliseconds(),
	}, &l)
	if err != nil {
		return nil, err
	}
	return &driver.Hold{
		Request: *r, Token: l.Token >> 8, ValidFrom: sent.Add(milliseconds(l.Waited)), State: known,
	}, nil
}

// known is the State of holds whose TTL comes from the daemon, and not from a handle.
const known = "known"

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// Renew implements [driver.Store].
func (s *Store) Renew(ctx context.Context, holds []*driver.Hold) []error {
	ids, errs := make([]string, len(holds)), make([]error, len(holds))
	for i, h := range holds {
		ids[i] = handle.Format(h, 0)
	}
	var answer struct {
		Locks []struct {
			Status int
			TTL    int64 `json:"ttl_ms"`
		}
		Waited int64 `json:"waited_ms"`
	}
	err := s.call(ctx, http.MethodPost, "/v1/renew-many", map[string]any{"ids": ids}, &answer)
	if err == nil && len(answer.Locks) != len(holds) {
		err = fmt.Errorf("%w: it answered for %d of %d locks", driver.ErrUnavailable, len(answer.Locks), len(holds))
	}
	for i, h := range holds {
		if errs[i] = err; err != nil {
			continue
		}
		l := answer.Locks[i]
		if l.Status != http.StatusOK {
			errs[i] = failure(l.Status, nil)
			continue
		}
		if h.State == nil {
			h.State = known
		}
		if milliseconds(l.TTL+answer.Waited+10) < h.TTL {
			errs[i] = fmt.Errorf("%w: it was restarted with a shorter TTL", driver.ErrUnavailable)
		}
	}
	return errs
}

// Release implements [driver.Store].
func (s *Store) Release(ctx context.Context, h *driver.Hold, delay time.Duration) error {
	if h.Label == "" { // it is a break: holders have a label
		return s.call(ctx, http.MethodPost, "/v1/break", map[string]any{
			"name": h.Name, "owner": h.Owner, "reason": "asked for by another program",
		}, nil)
	}
	return s.call(ctx, http.MethodPost, "/v1/release", map[string]any{"id": handle.Format(h, 0)}, nil)
}

type record struct {
	Name             string
	Holders, Waiters []party
}

type party struct {
	Label, Owner, Token string
	Limit               int
	Age                 int64 `json:"age_ms"`
	Left                int64 `json:"left_ms"`
	TTL                 int64 `json:"ttl_ms"`
}

// List implements [driver.Store]. The daemon tells owners only to those who may free locks.
func (s *Store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		var list struct{ Locks []record }
		var err error
		if exact {
			list.Locks = make([]record, 1)
			err = s.call(ctx, http.MethodGet, "/v1/lock?name="+url.QueryEscape(prefix), nil, &list.Locks[0])
		} else {
			err = s.call(ctx, http.MethodGet, "/v1/locks?limit=1000000&prefix="+url.QueryEscape(prefix), nil, &list)
		}
		if err != nil {
			yield(driver.LockInfo{}, err)
			return
		}
		for _, r := range list.Locks {
			record := driver.LockInfo{Name: r.Name, Holders: parties(r.Holders), Waiters: parties(r.Waiters)}
			if len(r.Holders)+len(r.Waiters) > 0 && !yield(record, nil) {
				return
			}
		}
	}
}

func parties(from []party) []driver.Contender {
	var list []driver.Contender
	for _, p := range from {
		token, _ := strconv.ParseUint(p.Token, 10, 64) // "" is 0
		list = append(list, driver.Contender{
			Label: p.Label, Owner: p.Owner, Limit: p.Limit, Token: token >> 8,
			Age: milliseconds(p.Age), ExpiresIn: milliseconds(p.Left), TTL: milliseconds(p.TTL),
		})
	}
	return list
}

// Info implements [driver.Store].
func (s *Store) Info() driver.Info { return s.info }

// Close implements [driver.Store].
func (s *Store) Close() error {
	s.client.CloseIdleConnections()
	return nil
}
