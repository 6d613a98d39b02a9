//go:build integration

package etcdlock_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
)

// The size that etcd reports lags behind its writes, so a burst would overshoot it unless the clients paced themselves.
//
// The test is not parallel, because its writers would starve the requests of the other tests.
func TestBurstOfResultsCannotFillTheQuota(t *testing.T) {
	tier.Slow(t)
	const quota, clients, writersPerClient = 64 << 20, 4, 16
	c := start(t, 1, fmt.Sprint("--quota-backend-bytes=", quota))
	var writers sync.WaitGroup
	begin := make(chan struct{})
	for range clients {
		results := orPanic(once.ResultsOf(t.Context(), open(t, c.URL(), nil).Store()))
		record := strings.Repeat("x", results.MaxValueSize())
		for range writersPerClient {
			writers.Go(func() {
				<-begin
				var err error
				for err == nil || driver.IsTemporary(err) && !errors.Is(err, once.ErrFull) {
					_, err = results.CompareAndSwap(t.Context(), driver.NewOwner(), "", record, time.Hour)
				}
				if !errors.Is(err, once.ErrFull) {
					t.Errorf("CompareAndSwap = %v, want ErrFull", err)
				}
			})
		}
	}
	close(begin)
	writers.Wait()

	if _, err := open(t, c.URL(), nil).TryAcquire(t.Context(), "job"); err != nil {
		t.Errorf("TryAcquire after the burst: %v", err)
	}
}
