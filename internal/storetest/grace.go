package storetest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// WantGraceRange checks that a constructor's option accepts the same grace periods as a URL does.
func WantGraceRange(tb testing.TB, newStore func(period time.Duration) (driver.Store, error)) {
	tb.Helper()
	for _, period := range []time.Duration{-1, -time.Minute, time.Second - 1, driver.MaxTTL + 1} {
		_, err := newStore(period)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), period.String()) {
			tb.Errorf("a grace period of %v gives %v, want an ErrInvalid that names it", period, err)
		}
	}
	for _, period := range []time.Duration{0, time.Second, driver.MaxTTL} {
		s, err := newStore(period)
		Check(tb, err)
		if got := s.Info().Grace; got != period {
			tb.Errorf("the grace period is %v, want %v", got, period)
		}
		Check(tb, s.Close())
	}
}
