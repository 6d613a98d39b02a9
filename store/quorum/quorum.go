// Package quorum makes one lock store of several independent ones: a lock is held while a majority of them keeps
// it, so that the loss of the others does no harm. Of Redis servers this is called Redlock.
//
//	store, err := quorum.New(ctx, first, second, third)
//	locks, err := holdfast.New(store, nil)
//
// The members know nothing of each other, so this is weaker than a store with consensus, such as etcd: two may
// hold a lock after a member has restarted without its data, or if a member's clock runs fast. There are no
// fencing tokens and no semaphores.
package quorum

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Store is a lock store made of others.
type Store struct {
	members []*member
	info    driver.Info
}

type member struct {
	driver.Store
	undo   *driver.Releaser
	silent atomic.Int64 // an Instant: until then it is not asked, as it did not answer

	calls  sync.WaitGroup
	ctx    context.Context // ends the calls
	cancel context.CancelFunc
}

// New makes a store of at least three others, and asks each once. A minority may be down. It fails if two of them
// are the same server. Close closes them all.
func New(ctx context.Context, stores ...driver.Store) (*Store, error) {
	if len(stores) < 3 {
		return nil, fmt.Errorf("%w quorum: it needs at least 3 members", driver.ErrInvalid)
	}
	s := &Store{info: driver.Info{
		Name: "quorum", Class: driver.ClassD, MaxRenewBatch: 1000, Shared: true, List: true, Break: true,
	}}
	for _, m := range stores {
		ctx, cancel := context.WithCancel(context.Background())
		s.members = append(s.members, &member{Store: m, undo: driver.NewReleaser(m), ctx: ctx, cancel: cancel})
		info := m.Info()
		if info.Name == "" { // it is down
			continue
		}
		s.info.MaxRenewBatch = min(s.info.MaxRenewBatch, info.MaxRenewBatch)
		s.info.MinTTL = max(s.info.MinTTL, info.MinTTL)
		s.info.Shared = s.info.Shared && info.Shared
		s.info.List, s.info.Break = s.info.List && info.List, s.info.Break && info.Break
		s.info.Warnings = append(s.info.Warnings, info.Warnings...)
	}
	if err := s.check(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// majority is how many members must grant a lock.
func (s *Store) majority() int { return len(s.members)/2 + 1 }

// check takes a name of its own on all members. Who refuses it is a member that has it already.
func (s *Store) check(ctx context.Context) error {
	name := "quorum/" + rand.Text()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	holds := make([]*driver.Hold, len(s.members))
	errs := gather(ctx, len(s.members), func(ctx context.Context, i int) error {
		r := driver.Request{Name: name, Owner: newOwner(), Label: "quorum", TTL: max(s.info.MinTTL, 10*time.Second)}
		h, err := s.members[i].Acquire(ctx, &r)
		if holds[i] = h; h == nil {
			holds[i] = &driver.Hold{Request: r}
		}
		return err
	})
	for i, h := range holds { // not before all were asked
		s.members[i].undo.Release(h, 0)
	}
	var down []error
	for i, err := range errs {
		switch {
		case errors.Is(err, driver.ErrHeld):
			return fmt.Errorf("%w quorum: member %d is the same server as another one", driver.ErrInvalid, i+1)
		case errors.Is(err, driver.ErrUnavailable):
			down = append(down, fmt.Errorf("member %d: %w", i+1, err))
		case err != nil:
			return fmt.Errorf("member %d: %w", i+1, err)
		}
	}
	if len(down) > len(s.members)-s.majority() {
		return errors.Join(down...)
	}
	return nil
}

func newOwner() string { return (rand.Text() + rand.Text())[:32] }

// Info implements [driver.Store].
func (s *Store) Info() driver.Info { return s.info }

// Close implements [driver.Store]. It waits a second at most for members that do not answer.
func (s *Store) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return errors.Join(gather(ctx, len(s.members), func(ctx context.Context, i int) error {
		m := s.members[i]
		defer m.cancel()
		defer context.AfterFunc(ctx, m.cancel)()
		m.calls.Wait()
		m.undo.Close(ctx)
		return m.Close()
	})...)
}
