package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/stores"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/store/fallback"
)

// client is a holdfast.Client that knows the owners of what it acquires.
type client struct {
	*holdfast.Client
	asks *asks
}

type asks struct {
	driver.Store
	owners sync.Map // by full name: who asked last, or got it
}

func (s *asks) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	s.owners.Store(r.Name, r.Owner)
	h, err := s.Store.Acquire(ctx, r)
	if err == nil {
		s.owners.Store(r.Name, h.Owner)
	}
	return h, err
}

func (a *app) ownerOf(c *client, name string) string {
	owner, _ := c.asks.owners.Load(a.prefix + name)
	text, _ := owner.(string)
	return text
}

// openStore opens the store and, with --fallback or --fail-open, what takes its place while it is down. A store may be
// silent for so long as limit.
func (a *app) openStore(limit time.Duration) (driver.Store, error) {
	open := func(ctx context.Context, url string) (driver.Store, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return stores.Open(ctx, url, a.ttl)
	}
	if a.second == "" && !a.failOpen {
		return open(a.ctx, a.store)
	}
	first, err := driver.OpenLazy(a.ctx, func(ctx context.Context) (driver.Store, error) { return open(ctx, a.store) })
	if err != nil {
		return nil, err
	}
	second := spare{Store: fallback.None, tell: func(name string) {
		text := "the store is down: going on WITHOUT the lock " + printable(name)
		a.report(&message{Event: "fallback", Name: name, Text: text})
	}}
	if !a.failOpen {
		if second.Store, err = open(a.ctx, a.second); err != nil {
			err = fmt.Errorf("--fallback: %w", err)
			if errors.Is(err, holdfast.ErrUnavailable) && first.Info().Name != "" {
				a.say(&message{Event: "warning", Text: err.Error()})
				return first, nil // which is enough for now
			}
			_ = first.Close()
			return nil, err
		}
		second.tell = func(name string) {
			text := "the store is down: " + printable(name) + " is held in the second one"
			a.report(&message{Event: "fallback", Name: name, Text: text})
		}
	}
	return fallback.New(first, second), nil
}

// spare tells of each lock that it grants.
type spare struct {
	driver.Store
	tell func(name string)
}

func (s spare) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	h, err := s.Store.Acquire(ctx, r)
	if err == nil {
		s.tell(r.Name)
	}
	return h, err
}

// open opens the store. If it does not answer, it tries again for so long as the lock would be waited for, but not for
// ever: a wrong address is a mistake.
func (a *app) open() (*client, error) {
	patience := a.wait
	if patience == forever {
		patience = 10 * time.Second
	}
	if a.elects {
		patience = forever
	}
	began, told := time.Now(), false
	for {
		limit := 5 * time.Second
		if patience > 0 {
			limit = min(limit, max(patience-time.Since(began), 2*time.Second))
		}
		store, err := a.openStore(limit)
		left := patience - time.Since(began)
		if err == nil {
			a.opening = time.Since(began)
			return a.client(store)
		}
		if a.ctx.Err() != nil {
			return nil, context.Cause(a.ctx)
		} else if !errors.Is(err, holdfast.ErrUnavailable) || left <= 0 && patience != forever {
			return nil, a.misopened(err)
		}
		if !told {
			told = true
			a.say(&message{Event: "outage", Text: fmt.Sprintf("%v; trying again", a.misopened(err))})
		}
		if !driver.SleepJitter(a.ctx, 200*time.Millisecond) {
			return nil, context.Cause(a.ctx)
		}
	}
}

// misopened says which store could not be opened, without its password.
func (a *app) misopened(err error) error {
	if errors.Is(err, holdfast.ErrInvalid) {
		return fmt.Errorf("--store or HOLDFAST_STORE: %w", err)
	}
	return fmt.Errorf("%s: %w", stores.Redact(a.store), err)
}

func (a *app) client(store driver.Store) (*client, error) {
	c := &client{asks: &asks{Store: store}}
	options := a.options()
	options.OnEvent = a.event
	locks, err := holdfast.New(c.asks, options)
	if err != nil {
		return nil, err
	}
	c.Client = locks
	return c, nil
}

// event tells of an outage that begins while holdfast waits or holds.
func (a *app) event(e holdfast.Event) {
	if e.Type == holdfast.EventUnavailable {
		a.say(&message{Event: "outage", Text: fmt.Sprintf("the store does not answer: %v; trying again", e.Err)})
	}
}

// look opens the store for a command that only looks. It makes no directory, so that a wrong path is told.
func (a *app) look() (*client, error) {
	if u, err := url.Parse(a.store); err == nil && u.Scheme == "file" {
		if _, err := os.Stat(u.Path); err != nil {
			return nil, err
		}
	}
	return a.open()
}

// warn tells of unsafe settings of the store to a person, but not to a job that would mail them each time.
func (a *app) warn(c *client) {
	if !a.json && !a.elects && !terminal(os.Stderr) {
		return
	}
	for _, w := range c.Info().Warnings {
		a.say(&message{Event: "warning", Text: w})
	}
}

func terminal(f *os.File) bool {
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	return err == nil
}
