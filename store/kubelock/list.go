package kubelock

import (
	"context"
	"errors"
	"iter"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
)

const (
	pageSize             = 250
	defaultSweepInterval = 2 * time.Minute
)

// List implements [driver.Store]. Lease names are hashed, so a search by prefix reads all locks in the namespace.
func (s *store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		visit := func(r *record, now *expiry.Reading) bool {
			info := describe(r, now)
			if len(info.Holders) == 0 || !strings.HasPrefix(r.name, prefix) {
				return true
			}
			return yield(info, nil)
		}
		var err error
		if exact {
			v := &cachedLock{api: s.api, name: prefix, observer: &expiry.Observer{}}
			err = s.api.admit(ctx, func() error { return v.read(ctx) })
			if err == nil {
				visit(v.record, s.api.clock.Now())
			}
		} else {
			err = s.scan(ctx, visit)
		}
		if err != nil {
			yield(driver.LockInfo{}, err)
		}
	}
}

// describe lists the entries of r that have not expired.
func describe(r *record, now *expiry.Reading) driver.LockInfo {
	var all []driver.Contender
	for _, e := range r.queue {
		if remaining := e.expiry.Remaining(now); remaining > 0 {
			all = append(all, driver.Contender{
				Label: e.label, Owner: e.owner, Limit: e.limit, Token: uint64(e.token),
				Age:       max(now.Server().Sub(time.UnixMicro(e.joined)), 0),
				ExpiresIn: min(remaining, e.expiry.Duration()), TTL: e.expiry.TTL(),
			})
		}
	}
	n := driver.CountHolders(all, func(c driver.Contender) int { return c.Limit })
	return driver.LockInfo{Name: r.name, Holders: all[:n:n], Waiters: all[n:]}
}

// scan calls visit for each lock until it returns false. All pages come from one snapshot, whose time visit receives.
func (s *store) scan(ctx context.Context, visit func(*record, *expiry.Reading) bool) error {
	query := url.Values{"labelSelector": {managerLabel + "=" + manager}, "limit": {strconv.Itoa(pageSize)}}
	var now *expiry.Reading
	for {
		var page struct {
			Metadata struct{ Continue string }
			Items    []*lease
		}
		err := s.api.admit(ctx, func() error { return s.api.do(ctx, &request{verb: "list", query: query}, &page) })
		if err != nil {
			return err
		}
		if now == nil {
			now = s.api.clock.Now()
		}
		for _, l := range page.Items {
			if r, err := parseRecord(l); err == nil && !visit(r, now) {
				return nil
			}
		}
		if page.Metadata.Continue == "" {
			return nil
		}
		query.Set("continue", page.Metadata.Continue)
	}
}

// sweep deletes the Leases whose entries have all expired, as happens after a crash or a delayed release.
func (s *store) sweep(ctx context.Context) error {
	return s.scan(ctx, func(r *record, now *expiry.Reading) bool {
		if len(describe(r, now).Holders) > 0 {
			return true
		}
		v := &cachedLock{api: s.api, name: r.name, record: r}
		err := s.api.admit(ctx, func() error { return v.deleteLease(ctx) })
		return !errors.Is(err, driver.ErrUnavailable)
	})
}
