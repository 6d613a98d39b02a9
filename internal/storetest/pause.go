package storetest

import (
	"context"
	"errors"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
)

// WantListedPause checks whether a lookup of the named lock and a scan for it report a pause, and that they do so in
// their last result. It repeats them while the store is unavailable, and accepts a store that cannot list.
func WantListedPause(t testing.TB, s driver.Store, name string, want bool) {
	t.Helper()
	for _, exact := range []bool{true, false} {
		var last driver.LockInfo
		var err error
		Check(t, testserver.WaitFor("a listing", func() bool {
			last, err = lastListed(t.Context(), s, name, exact)
			return !errors.Is(err, driver.ErrUnavailable)
		}))
		if errors.Is(err, driver.ErrUnsupported) {
			continue
		}
		Check(t, err)
		if paused := last.Pause != nil; paused != want {
			t.Errorf("List(%q, %t) ends with the pause %v, want one: %t", name, exact, last.Pause, want)
		}
	}
}

func lastListed(ctx context.Context, s driver.Store, prefix string, exact bool) (last driver.LockInfo, _ error) {
	for info, err := range s.List(ctx, prefix, exact) {
		if err != nil {
			return info, err
		}
		last = info
	}
	return last, nil
}
