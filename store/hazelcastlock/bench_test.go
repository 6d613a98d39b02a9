//go:build integration

package hazelcastlock

import (
	"errors"
	"strconv"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func BenchmarkStore(b *testing.B) {
	s := openStore(b, startCluster(b, driver.DefaultTTL).URL(0))
	b.Run("AcquireRelease", func(b *testing.B) {
		for b.Loop() {
			check(b, s.Release(b.Context(), acquire(b, s, waitRequest(b, "job")), 0))
		}
	})
	b.Run("Renew10000", func(b *testing.B) {
		holds := make([]*driver.Hold, 10_000)
		for i := range holds {
			holds[i] = acquire(b, s, waitRequest(b, strconv.Itoa(i)))
		}
		for b.Loop() {
			check(b, errors.Join(s.Renew(b.Context(), holds)...))
		}
	})
}
