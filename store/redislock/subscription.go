package redislock

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// A subscription delivers the scripts' notifications to a store's waiters over one Pub/Sub channel.
type subscription struct {
	client  Client
	channel string
	resumed func() // is called when the subscription has been restored, and must not block
	ctx     context.Context
	cancel  context.CancelFunc
	once    sync.Once
	wg      sync.WaitGroup

	mu         sync.Mutex
	waiters    map[string][]chan string // by request ID; a retry can overlap the original call
	disconnect context.CancelFunc       // ends the current call to Subscribe
	err        error                    // set while the server rejects the subscription
}

func newSubscription(c Client, resumed func()) *subscription {
	s := &subscription{
		client: c, channel: "holdfast:" + rand.Text(), resumed: resumed, waiters: map[string][]chan string{},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// register adds a waiter. The returned channel receives the waiter's ticket when it is granted the lock. Any other
// value means that the waiter should repeat its request.
func (s *subscription) register(id string) chan string {
	s.mu.Lock()
	defer s.mu.Unlock()
	notified := make(chan string, 1)
	s.waiters[id] = append(s.waiters[id], notified)
	return notified
}

func (s *subscription) unregister(id string, notified chan string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiters[id] = slices.DeleteFunc(s.waiters[id], func(c chan string) bool { return c == notified })
	if len(s.waiters[id]) == 0 {
		delete(s.waiters, id)
	}
}

// start subscribes in the background on the first call. It returns an error if the server rejected the most recent
// attempt to subscribe.
func (s *subscription) start() error {
	s.once.Do(func() { s.wg.Go(s.run) })
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

func (s *subscription) run() {
	var again atomic.Bool // some clients reconnect within one call to Subscribe
	ready := func() {
		s.setResult(nil)
		if again.Swap(true) {
			s.resumed()
		}
	}
	for s.ctx.Err() == nil {
		ctx, cancel := context.WithCancel(s.ctx)
		s.mu.Lock()
		s.disconnect = cancel
		s.mu.Unlock()
		err := s.client.Subscribe(ctx, s.channel, ready, s.deliver)
		cancel()
		again.Store(true)
		if isRejection(err) {
			s.setResult(fmt.Errorf("subscribe to %s: %w", s.channel, classify(err)))
		}
		retry.SleepJitter(s.ctx, 100*time.Millisecond)
	}
}

// isRejection reports whether the result of Subscribe is more than a passing failure.
func isRejection(err error) bool {
	err = classify(err)
	return err != nil && (errors.Is(err, driver.ErrDenied) || !errors.Is(err, driver.ErrUnavailable))
}

// setResult records the result of subscribing and wakes all waiters, because they may have missed a notification.
func (s *subscription) setResult(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	for _, waiters := range s.waiters {
		notify(waiters, "")
	}
}

// deliver handles a message of the form "TICKET REQUEST-ID".
func (s *subscription) deliver(message string) {
	ticket, id, _ := strings.Cut(message, " ")
	s.mu.Lock()
	defer s.mu.Unlock()
	notify(s.waiters[id], ticket)
}

func notify(waiters []chan string, ticket string) {
	for _, notified := range waiters {
		select {
		case notified <- ticket:
		default: // the pending notification will wake the waiter
		}
	}
}

// reconnect replaces a subscription that may be attached to the wrong server.
func (s *subscription) reconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.disconnect != nil {
		s.disconnect()
	}
}

func (s *subscription) close() {
	s.cancel()
	s.wg.Wait()
}
