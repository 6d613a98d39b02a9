package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// checkHosts verifies that every daemon in the URL sees the named lock, which the probe holds. Unlike a comparison of
// store IDs, this also catches a copy of the store.
func (p *probe) checkHosts(ctx context.Context, name string) error {
	urls := dsn.ParseDaemon(p.client.app.withAccessToken(p.client.app.store)).PerHost()
	if len(urls) < 2 {
		return nil
	}
	for _, url := range urls {
		host := anystore.Redact(url)
		err := p.tryThrough(ctx, url, name)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, holdfast.ErrHeld):
			p.passed(host + " shares its locks with the others")
		case err == nil:
			return checkFailed(host + " granted a lock that is held through another daemon; they use different stores")
		case driver.IsOutage(err):
			p.warn(fmt.Sprintf("%s could not be checked: %s", host, errorText(err)))
		default:
			return checkFailed(fmt.Sprintf("%s: %s", host, errorText(err)))
		}
	}
	return nil
}

// tryThrough makes a single attempt at the lock through the daemon at url, and releases it on success.
func (p *probe) tryThrough(ctx context.Context, url, name string) error {
	ctx, cancel := netcall.WithTimeout(ctx, probeTimeout)
	defer cancel()
	prefix := p.client.Prefix()
	c, err := anystore.Open(ctx, url, &holdfast.Options{TTL: p.client.opts.ttl, Prefix: prefix, NoPrefix: prefix == ""})
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the lock is not used again
	_, err = c.TryAcquire(ctx, name)
	return err
}
