//go:build unix

package embedded_test

import (
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/cmd/holdfastd/internal/embedded"
	"github.com/holdfast-go/holdfast/driver"
)

func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkIdleLeases reports the share of a core that it takes to keep 10,000 of the daemon's leases. Each iteration
// is one renewal interval at the default TTL.
func BenchmarkIdleLeases(b *testing.B) {
	store, err := embedded.Open(embedded.Config{Dir: b.TempDir(), Quota: 1 << 30})
	if err != nil {
		b.Fatal(err)
	}
	defer store.Close()
	holds := make([]*driver.Hold, 10_000)
	var wg sync.WaitGroup
	for chunk := range slices.Chunk(holds, 100) {
		wg.Go(func() {
			for i := range chunk {
				h, err := store.Acquire(b.Context(), &driver.Request{
					Name: rand.Text(), Owner: driver.NewOwner(), Limit: 1, TTL: driver.DefaultTTL, Detached: true,
				})
				if err != nil {
					b.Error(err)
					return
				}
				chunk[i] = &driver.Hold{Request: h.Request, Token: h.Token} // as decoded from a lease ID
			}
		})
	}
	wg.Wait()
	if b.Failed() {
		return
	}

	before := cpuTime(b)
	for b.Loop() {
		next := time.Now().Add(driver.DefaultTTL / 3)
		for batch := range slices.Chunk(holds, 1000) {
			if err := errors.Join(store.Renew(b.Context(), batch)...); err != nil {
				b.Fatal(err)
			}
		}
		<-time.After(time.Until(next))
	}
	b.ReportMetric(100*float64(cpuTime(b)-before)/float64(b.Elapsed()), "%cpu")
}
