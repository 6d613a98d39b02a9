package sqlrow_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/sqlrow"
)

// sqlState imitates an error from a PostgreSQL driver.
type sqlState string

func (s sqlState) Error() string    { return "SQLSTATE " + string(s) }
func (s sqlState) SQLState() string { return string(s) }

// The integration module tests transactions against real servers.
func TestRetry(t *testing.T) {
	for _, c := range []struct {
		err   error
		calls int
	}{
		{nil, 1},
		{errors.New("sold out"), 1},
		{sqlrow.ErrConflict, 20},
		{sqlState("40001"), 20}, // serialization failure
		{sqlState("40P01"), 20}, // deadlock
		{sqlState("55P03"), 1},  // lock not available
		{errors.New("Error 1213 (40001): Deadlock found when trying to get lock"), 20},
		{errors.New("Error 1020 (HY000): Record has changed since last read in table 'items'"), 20},
		{errors.New("Error 1205 (HY000): Lock wait timeout exceeded"), 1},
		{errors.New("Error 1146 (42S02): Table 'test.items' doesn't exist"), 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			calls, begin := 0, time.Now()
			err := sqlrow.Retry(t.Context(), func() error {
				calls++
				if c.err == nil {
					return nil
				}
				return fmt.Errorf("buy: %w", c.err)
			})
			if calls != c.calls || !errors.Is(err, c.err) || time.Since(begin) > 3*time.Second {
				t.Errorf("%v: %d calls in %v, want %d: %v", c.err, calls, time.Since(begin), c.calls, err)
			}
		})
	}
}

func TestRetryStopsWhenCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		err := sqlrow.Retry(ctx, func() error { return sqlrow.ErrConflict })
		if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, sqlrow.ErrConflict) {
			t.Error(err)
		}
	})
}
