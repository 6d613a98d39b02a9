package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
)

const (
	probeTimeout    = 10 * time.Second       // how long a lock may take to become free
	probeTTL        = 2 * time.Second        // of the lock that is left to expire
	probeQueueDelay = 100 * time.Millisecond // time for a waiter to join the queue
	probeMaxPause   = time.Minute            // a longer pause is reported, but not waited for

	// A balancer sends each connection to any of its servers, so it takes several clients to find a second one.
	probeClients    = 12
	probeClientTime = 10 * time.Second // after which no further client starts
)

// A probe runs doctor's checks against a live store.
type probe struct {
	client *client
	passed func(check string)
	warn   func(text string)
}

func checkFailed(text string) error {
	return &message{Exit: exitFailure, Event: "failed", Text: "check failed: " + text}
}

func (p *probe) run(ctx context.Context) error {
	name := p.tokenPrefix() + "doctor/" + rand.Text()
	held, err := p.acquireAfterPause(ctx, name)
	if err != nil {
		return err
	}
	defer held.Release() //nolint:errcheck // normally released by checkHandOff
	if err := p.checkExclusion(ctx, name); err != nil {
		return err
	}
	p.passed("a held lock excludes a second client")
	if err := p.checkHosts(ctx, name); err != nil {
		return err
	}
	if err := p.checkHandOff(ctx, held); err != nil {
		return err
	}
	if info := p.client.Info(); !info.Detach || info.CheckTTL(probeTTL) != nil {
		return nil
	}
	return p.checkExpiry(ctx, name+"/expiry")
}

// checkExclusion tries the named lock, which is held, from several new clients.
func (p *probe) checkExclusion(ctx context.Context, name string) error {
	const cause = "; check that the address does not lead to several independent servers, " +
		"as the Service of a Deployment with replicas: 2 does"
	start := time.Now()
	for i := 0; i < probeClients && time.Since(start) < probeClientTime; i++ {
		switch err := p.tryFromNewClient(ctx, name); {
		case err == nil:
			return checkFailed("two clients held the same lock" + cause)
		case errors.Is(err, holdfast.ErrPaused): // a server that has the lock says so even in a pause
			return checkFailed("a second client did not find a held lock (" + errorText(err) + ")" + cause)
		case !errors.Is(err, holdfast.ErrHeld):
			return err
		}
	}
	return nil
}

// acquireAfterPause acquires a free lock. If the store is in a short pause, as a new Redis is, it
// prints that and waits for the pause to end. It does not wait with --json, whose reader could not be told why.
func (p *probe) acquireAfterPause(ctx context.Context, name string) (*holdfast.Lease, error) {
	untilPause, cancel := context.WithCancel(ctx)
	defer cancel()
	p.client.onPause = cancel // otherwise TryAcquire would retry in silence for several seconds
	lease, err := p.client.TryAcquire(untilPause, name)
	pause, paused := errors.AsType[*holdfast.PausedError](err)
	if !paused {
		return lease, err
	}
	if p.client.app.json || pause.Remaining <= 0 || pause.Remaining >= probeMaxPause {
		return p.client.TryAcquire(ctx, name) // its usual retries may still outlast the pause
	}
	p.client.app.printField("waiting", pause.Error())
	return p.client.Acquire(ctx, name, holdfast.Wait(pause.Remaining+probeTimeout))
}

// tokenPrefix returns what must follow --prefix for a daemon to accept a name from this client's access token.
func (p *probe) tokenPrefix() string {
	rest, found := strings.CutPrefix(p.client.Info().Prefix, p.client.app.prefix)
	if !found {
		return ""
	}
	return rest
}

// tryFromNewClient makes a single attempt at the lock, and releases it on success.
func (p *probe) tryFromNewClient(ctx context.Context, name string) error {
	c, err := p.client.app.connect(p.client.opts)
	if err != nil {
		return err
	}
	defer c.disconnect()
	lease, err := c.TryAcquire(ctx, name)
	if err != nil {
		return err
	}
	return lease.Release()
}

// checkHandOff releases held while another client is waiting for it.
func (p *probe) checkHandOff(ctx context.Context, held *holdfast.Lease) error {
	waiter, err := p.client.app.connect(p.client.opts)
	if err != nil {
		return err
	}
	defer waiter.disconnect()
	releasedAt := make(chan time.Time, 1)
	time.AfterFunc(probeQueueDelay, func() {
		releasedAt <- time.Now()
		_ = held.Release()
	})
	next, err := waiter.Acquire(ctx, held.Name(), holdfast.Wait(probeTimeout))
	if errors.Is(err, holdfast.ErrHeld) && ctx.Err() == nil {
		return checkFailed("a waiter did not get the lock after its release")
	}
	if err != nil {
		return err
	}
	defer next.Release() //nolint:errcheck // the lock is not used again
	if held.Valid() {
		return checkFailed("a waiter got the lock before its release")
	}
	gap := time.Since(<-releasedAt).Round(10 * time.Microsecond)
	p.passed(fmt.Sprintf("a waiter gets the lock %v after its release", gap))
	if waiter.Info().Fencing {
		if next.Token() <= held.Token() {
			return checkFailed(fmt.Sprintf("fencing token %d followed %d", next.Token(), held.Token()))
		}
		p.passed("fencing tokens increase")
	}
	return nil
}

// checkExpiry abandons a lock and verifies that it becomes free. Like holdfast cron, it uses a new client for every
// attempt, which catches a store that expires locks only while a waiter is watching them.
func (p *probe) checkExpiry(ctx context.Context, name string) error {
	lease, err := p.client.TryAcquire(ctx, name, holdfast.TTL(probeTTL))
	if err != nil {
		return err
	}
	if _, err := lease.Detach(ctx); err != nil {
		_ = lease.Release()
		return err
	}
	start := time.Now()
	for delay := probeTTL; time.Since(start) < probeTTL+probeTimeout; delay = retryInterval {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		err := p.tryFromNewClient(ctx, name)
		if err == nil {
			p.passed("an abandoned lock expires")
		}
		if !errors.Is(err, holdfast.ErrHeld) {
			return err
		}
	}
	return checkFailed("an abandoned lock did not expire, so holdfast cron would skip its job forever")
}
