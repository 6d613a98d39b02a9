//go:build integration

package mongolock_test

import (
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/mongotest"
)

// BenchmarkStandalone measures an acquire and a release, each of which waits for the journal. The workers have a lock
// each, and share the flushes.
func BenchmarkStandalone(b *testing.B) {
	defer func(root string) { testserver.DataRoot = root }(testserver.DataRoot)
	testserver.DataRoot = b.TempDir() // a flush is free in memory
	server, err := mongotest.Start()
	must(b, err)
	defer server.Close()
	s := openStore(b, server.URL())
	for _, workers := range []int64{1, 12} {
		b.Run("workers="+strconv.FormatInt(workers, 10), func(b *testing.B) {
			var started atomic.Int64
			var wg sync.WaitGroup
			for range workers {
				wg.Go(func() {
					name := driver.NewOwner()
					for started.Add(1) <= int64(b.N) {
						h, err := s.Acquire(b.Context(), request(name))
						if err == nil {
							err = s.Release(b.Context(), h, 0)
						}
						if err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			wg.Wait()
		})
	}
}
