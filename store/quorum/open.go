package quorum

import (
	"context"
	"errors"

	"github.com/holdfast-go/holdfast/driver"
)

// Open opens stores, all at once, and makes a store of them. A minority may be down: it delays nobody, and is opened
// when it is back.
func Open(ctx context.Context, open ...func(context.Context) (driver.Store, error)) (*Store, error) {
	members, errs := make([]driver.Store, len(open)), make([]error, len(open))
	gather(ctx, len(open), func(ctx context.Context, i int) error {
		members[i], errs[i] = driver.OpenLazy(ctx, open[i])
		if errs[i] == nil && members[i].Info().Name == "" {
			return driver.ErrUnavailable
		}
		return errs[i]
	})
	s, err := (*Store)(nil), errors.Join(errs...)
	if err == nil {
		s, err = New(ctx, members...)
	}
	if err == nil {
		return s, nil
	}
	for _, m := range members {
		if m != nil {
			_ = m.Close()
		}
	}
	return nil, err
}
