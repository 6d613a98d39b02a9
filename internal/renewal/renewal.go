// Package renewal helps a driver to renew a batch in several requests.
package renewal

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// InGroups implements [driver.Store.Renew] by calling renew concurrently for each group of holds. The key function
// returns the group of holds[i], and renew must return promptly when its context is done.
//
// As long as no group has had a response, InGroups waits until ctx is done, because the network may merely be slow.
// After that, it cancels the groups that fall far behind. Their server may be down, and the caller cannot use the other
// confirmations before InGroups returns.
func InGroups[K comparable](
	ctx context.Context, holds []*driver.Hold,
	key func(i int) K, renew func(context.Context, K, []*driver.Hold) []error,
) []error {
	groups := map[K][]int{}
	for i := range holds {
		k := key(i)
		groups[k] = append(groups[k], i)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start := driver.Now()
	errs := make([]error, len(holds))
	responded := make(chan bool, len(groups))
	for k, indexes := range groups {
		go func() {
			group := make([]*driver.Hold, len(indexes))
			for n, i := range indexes {
				group[n] = holds[i]
			}
			results := renew(ctx, k, group)
			for n, i := range indexes {
				errs[i] = results[n]
			}
			responded <- slices.ContainsFunc(results, isResponse)
		}()
	}

	var cutoff *time.Timer
	var patience time.Duration
	for range groups {
		ok := <-responded
		switch {
		case !ok:
		case cutoff == nil:
			patience = driver.Now().Sub(start) + driver.HedgeDelay(holds[0].TTL)/2
			cutoff = time.AfterFunc(patience, cancel)
		default:
			cutoff.Reset(patience)
		}
	}
	if cutoff != nil {
		cutoff.Stop()
	}
	return errs
}

func isResponse(err error) bool { return !errors.Is(err, driver.ErrUnavailable) }
