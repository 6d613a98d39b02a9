package redislock

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// await registers a waiter. The channel gives it the token of its place when that holds. With any other it asks again.
func (s *Store) await(owner string) chan uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	called := make(chan uint64, 1)
	s.waiters[owner] = called
	return called
}

func (s *Store) forget(owner string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.waiters, owner)
}

// call takes the message of a script: the owner and the token of a place that holds now.
func (s *Store) call(message string) {
	owner, token, _ := strings.Cut(message, " ")
	s.mu.Lock()
	defer s.mu.Unlock()
	wake(s.waiters[owner], uint64(number(token)))
}

func wake(called chan uint64, token uint64) {
	select {
	case called <- token:
	default: // it will ask anyway, or waits no more
	}
}

// subscription gives the channel on which waiters are called, or "-" until it is heard.
func (s *Store) subscription() (channel string, refused error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.hears {
		return "-", s.refused
	}
	return s.channel, nil
}

// subscribe hears the scripts call. Who waited while nobody heard may have been called in vain, so all ask when a
// subscription begins, or is refused.
func (s *Store) subscribe() {
	callAll := func(refused error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.hears, s.refused = refused == nil, refused
		for _, called := range s.waiters {
			wake(called, 0)
		}
	}
	for s.ctx.Err() == nil {
		err := s.client.Subscribe(s.ctx, s.channel, func() { callAll(nil) }, s.call)
		if err != nil && !errors.Is(failure(err), driver.ErrUnavailable) {
			callAll(fmt.Errorf("subscribe to %s: %w", s.channel, err))
		}
		driver.SleepJitter(s.ctx, 100*time.Millisecond)
	}
}
