package service

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// probeTimeout is short enough for a health check to fail before a typical load balancer gives up on it.
const probeTimeout = 2 * time.Second

// CheckHealth returns nil if the daemon can grant locks. It acquires and releases a probe lock at most once a second.
func (s *Service) CheckHealth() error {
	if s.serving.Err() != nil {
		return ErrShuttingDown
	}
	_, err := s.health.Get(func() (struct{}, error) { return struct{}{}, s.probe() })
	return err
}

func (s *Service) probe() error {
	ctx, cancel := context.WithTimeout(s.running, probeTimeout)
	defer cancel()
	r := driver.Request{
		Name: auth.ReservedPrefix + "healthz/" + s.ID, Owner: driver.NewOwner(), Label: "holdfastd health check",
		TTL: max(2*probeTimeout, s.Info().MinTTL), Detached: true,
		Limit: driver.ExclusiveLimit,
	}
	r.TTL = min(r.TTL, s.Locks.TTL())
	h, err := s.Store.Acquire(ctx, &r)
	if err == nil {
		err = s.Store.Release(ctx, h, 0)
	}
	if err == nil {
		s.Emit(holdfast.Event{Type: holdfast.EventAvailable})
		return nil
	}
	s.Releaser.Release(cmp.Or(h, &driver.Hold{Request: r}), 0)
	s.Emit(holdfast.Event{Type: holdfast.EventUnavailable, Err: err})
	return err
}

// RecordHealth records whether the store responded to a call made with ctx. It ignores canceled calls.
func (s *Service) RecordHealth(ctx context.Context, err error) {
	switch {
	case errors.Is(ctx.Err(), context.Canceled), errors.Is(err, wire.ErrMisdirected):
	case errors.Is(err, driver.ErrUnavailable):
		s.Emit(holdfast.Event{Type: holdfast.EventUnavailable, Err: err})
	case s.Down():
		s.Emit(holdfast.Event{Type: holdfast.EventAvailable})
	}
}

// Down reports whether the latest store call found the store unavailable.
func (s *Service) Down() bool { return s.down.Load() }
