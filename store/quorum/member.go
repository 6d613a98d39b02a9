package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// probeInterval is how often a suspected member is tried again, and how often a waiter checks the other members.
const probeInterval = time.Second

// A member is one store of a quorum. It is suspected while its most recent request failed or was much slower than
// the majority's. Callers do not wait for a suspected member unless they need its vote.
type member struct {
	driver.Store
	index    int
	releaser *driver.Releaser
	probeAt  atomic.Int64 // an Instant; zero unless the member is suspected

	calls  sync.WaitGroup  // requests, which may outlive their caller
	ctx    context.Context // for those requests
	cancel context.CancelFunc
}

func newMember(s driver.Store, index int) *member {
	m := &member{Store: s, index: index, releaser: driver.NewReleaser(s)}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

func (m *member) suspect() { m.probeAt.CompareAndSwap(0, int64(driver.Now().Add(probeInterval))) }

func (m *member) suspected() bool { return m.probeAt.Load() != 0 }

// recordResult updates the member's health from the result of a request.
func (m *member) recordResult(err error) {
	if err == nil || errors.Is(err, driver.ErrHeld) || errors.Is(err, driver.ErrLost) {
		m.probeAt.Store(0)
	} else {
		m.suspect()
	}
}

// shouldTry reports whether a new lock should be requested from m. Every failed request needs cleanup, so a
// suspected member gets only one per probeInterval.
func (m *member) shouldTry() bool {
	at, now := m.probeAt.Load(), driver.Now()
	return at == 0 || int64(now) >= at && m.probeAt.CompareAndSwap(at, int64(now.Add(probeInterval)))
}

// shutDown waits for background work, canceling it when ctx is done, and closes the store.
func (m *member) shutDown(ctx context.Context) error {
	defer m.cancel()
	defer context.AfterFunc(ctx, m.cancel)()
	m.calls.Wait()
	m.releaser.Close(ctx)
	return m.Close()
}

func memberError(index int, err error) error { return fmt.Errorf("member %d: %w", index+1, err) }
