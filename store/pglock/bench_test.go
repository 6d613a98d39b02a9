//go:build integration

package pglock_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/pgtest"
)

// BenchmarkDistantStandby has two clients take 24 locks while every commit waits 40 ms for a synchronous standby.
func BenchmarkDistantStandby(b *testing.B) {
	for _, contenders := range []int{1, 2} {
		b.Run(fmt.Sprint("contenders=", contenders), func(b *testing.B) {
			s, standby := startReplicated(b)
			stores := []driver.Store{openStore(b, s.URL()), openStore(b, s.URL())}
			standby.SetLatency(20 * time.Millisecond)
			cycleLocks(b, stores, contenders, 100) // opens the connections

			// Start with a brief stall behind the token function's lock. A convoy must not outlast it.
			stall := connect(b, s.URL())
			_, err := stall.Exec(b.Context(), "SELECT pg_advisory_lock(1752132708, 1), pg_sleep(0.1)")
			must(b, err)
			time.AfterFunc(100*time.Millisecond, func() { _ = stall.PgConn().Conn().Close() })
			b.ResetTimer()
			cycleLocks(b, stores, contenders, b.N)
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "grants/s")
		})
	}
}

// cycleLocks acquires and releases 24 locks until it has made the given number of grants.
func cycleLocks(b *testing.B, stores []driver.Store, contenders, grants int) {
	var (
		started atomic.Int64
		wg      sync.WaitGroup
	)
	for i := range 24 * contenders {
		store := stores[i%len(stores)]
		wg.Go(func() {
			for started.Add(1) <= int64(grants) {
				r := newRequest(fmt.Sprint(i / contenders))
				r.Wait = true
				h, err := store.Acquire(b.Context(), r)
				if err == nil {
					err = store.Release(b.Context(), h, 0)
				}
				if err != nil {
					b.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

// BenchmarkRenewal reports the server's CPU time for each hold in a round of renewals of 100,000.
func BenchmarkRenewal(b *testing.B) {
	s := startServer(b, "-c", "shared_buffers=128MB")
	store := openStore(b, s.URL())
	holds := insertHolds(b, s, 100_000)
	before := sessionCPU(b, s)
	for b.Loop() {
		for batch := range slices.Chunk(holds, 1000) {
			must(b, errors.Join(store.Renew(b.Context(), batch)...))
		}
	}
	b.ReportMetric(float64(sessionCPU(b, s)-before)/float64(b.N*len(holds)), "server-ns/hold")
}

// BenchmarkCycle reports the server's CPU time for acquiring and releasing a free lock.
func BenchmarkCycle(b *testing.B) {
	s := startServer(b)
	store := openStore(b, s.URL())
	before := sessionCPU(b, s)
	for b.Loop() {
		h, err := store.Acquire(b.Context(), newRequest("job"))
		must(b, err)
		must(b, store.Release(b.Context(), h, 0))
	}
	b.ReportMetric(float64(sessionCPU(b, s)-before)/float64(b.N), "server-ns/op")
}

// sessionCPU returns the CPU time that the server has spent on the stores' current sessions.
func sessionCPU(b *testing.B, s *pgtest.Server) (total time.Duration) {
	var pids []int
	const query = "SELECT array_agg(pid) FROM pg_stat_activity WHERE application_name = 'holdfast'"
	must(b, connect(b, s.URL()).QueryRow(b.Context(), query).Scan(&pids))
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", pid))
		must(b, err)
		var spent time.Duration
		_, err = fmt.Sscan(string(stat), &spent)
		must(b, err)
		total += spent
	}
	return total
}
