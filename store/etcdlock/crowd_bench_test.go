//go:build integration

package etcdlock_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/etcdtest"
)

// cpuTime returns the CPU time that this process and the server have used.
func cpuTime(b *testing.B, n *etcdtest.Node) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	var metrics string
	must(b, testserver.WaitFor("the server's metrics", func() bool {
		var err error
		metrics, err = n.Get("/metrics")
		return err == nil
	}))
	_, rest, _ := strings.Cut(metrics, "\nprocess_cpu_seconds_total ")
	seconds := orPanic(strconv.ParseFloat(strings.Fields(rest)[0], 64))
	return time.Duration(usage.Utime.Nano()+usage.Stime.Nano()) + time.Duration(seconds*float64(time.Second))
}

// BenchmarkIdleWaiters reports the share of a core that client and server spend on 1,000 waiters. Each iteration
// takes one refresh interval at the default TTL.
func BenchmarkIdleWaiters(b *testing.B) {
	const waiters = 1000
	// run starts a crowd, whose calls to wait must block until their context is done.
	run := func(b *testing.B, c *etcdtest.Cluster, queued func() int, wait func(context.Context)) {
		b.Helper()
		ctx, cancel := context.WithCancel(b.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel()
		want := queued() + waiters
		for range waiters { // spread over a refresh interval, as independent waiters would be
			wg.Go(func() { wait(ctx) })
			testserver.Sleep(driver.DefaultTTL / 3 / waiters)
		}
		for queued() < want {
			testserver.Sleep(time.Second)
		}
		testserver.Sleep(driver.DefaultTTL / 3)
		before := cpuTime(b, c.Nodes[0])
		for b.Loop() {
			testserver.Sleep(driver.DefaultTTL / 3)
		}
		b.ReportMetric(100*float64(cpuTime(b, c.Nodes[0])-before)/float64(b.Elapsed()), "%cpu")
	}
	defaultTimeouts := []string{"--heartbeat-interval=100", "--election-timeout=1000"}

	b.Run("Mutex", func(b *testing.B) {
		c := start(b, 1, defaultTimeouts...)
		client := newClient(b, c)
		lock := func(ctx context.Context) {
			session := orPanic(concurrency.NewSession(client, concurrency.WithTTL(int(driver.DefaultTTL/time.Second))))
			_ = concurrency.NewMutex(session, "holdfast/job\n").Lock(ctx)
		}
		lock(b.Context())
		run(b, c, func() int { return countKeys(b, client, "job") }, lock)
	})
	for name, mode := range modes {
		// The daemon repeats a waiter's request, and does not keep a call to Acquire running.
		for _, retried := range []bool{false, true} {
			b.Run(fmt.Sprintf("%s/retried=%v", name, retried), func(b *testing.B) {
				c := start(b, 1, defaultTimeouts...)
				client := newClient(b, c)
				store := newStore(b, client)
				for _, limit := range mode.holders {
					orPanic(store.Acquire(b.Context(), limitedRequest("job", limit)))
				}
				callTime := time.Hour
				if retried {
					callTime = driver.DefaultTTL / 3
				}
				run(b, c, func() int { return countKeys(b, client, "job") }, func(ctx context.Context) {
					r := limitedRequest("job", mode.waiter)
					r.TTL = driver.DefaultTTL
					r.Wait = true
					for ctx.Err() == nil {
						call, cancel := context.WithTimeout(ctx, callTime)
						_, _ = store.Acquire(call, r)
						cancel()
					}
				})
			})
		}
	}
}
