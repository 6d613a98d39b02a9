//go:build integration

package zklock

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestMain(m *testing.M) {
	proctest.ClearSettings()
	drivertest.Main(m, func(url string, ttl time.Duration) (driver.Store, error) {
		return OpenStore(context.Background(), url, ttl)
	})
}

// openStore opens a store with the default TTL for the duration of the test.
func openStore(tb testing.TB, url string) driver.Store {
	tb.Helper()
	return openStoreWithTTL(tb, url, driver.DefaultTTL)
}

func openStoreWithTTL(tb testing.TB, url string, ttl time.Duration) (s driver.Store) {
	tb.Helper()
	storetest.Must(tb, storetest.Retry(tb, func() (err error) {
		s, err = OpenStore(tb.Context(), url, ttl)
		return err
	}))
	tb.Cleanup(func() { _ = s.Close() })
	return s
}
