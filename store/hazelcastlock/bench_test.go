//go:build integration

package hazelcastlock

import (
	"errors"
	"strconv"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func BenchmarkStore(b *testing.B) {
	s := openStore(b, startCluster(b, driver.DefaultTTL).URL(0))
	b.Run("AcquireRelease", func(b *testing.B) {
		for b.Loop() {
			storetest.Must(b, s.Release(b.Context(), storetest.Acquire(b, s, storetest.WaitRequest(b, "job")), 0))
		}
	})
	b.Run("Renew10000", func(b *testing.B) {
		holds := make([]*driver.Hold, 10_000)
		for i := range holds {
			holds[i] = storetest.Acquire(b, s, storetest.WaitRequest(b, strconv.Itoa(i)))
		}
		for b.Loop() {
			storetest.Must(b, errors.Join(s.Renew(b.Context(), holds)...))
		}
	})
}
