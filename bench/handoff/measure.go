package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver"
)

const (
	holdTime  = 5 * time.Millisecond // spent holding the lock
	thinkTime = 5 * time.Millisecond // between a release and the next acquire

	// warmUpPerClient allows for a few turns each, in which clients open connections and prepare statements.
	warmUpPerClient = 40 * time.Millisecond
)

// An attempt is one call to Acquire.
type attempt struct {
	client    int
	requested time.Time
	returned  time.Time
	released  time.Time // just before the call to Release; zero if the run ended during the wait
}

type result struct {
	meanGap, medianGap time.Duration
	maxWait            time.Duration
	starved            int // clients with less than half of an equal share of the grants
}

// measure makes n clients compete for one lock through a relay.
func measure(srv *server, mode string, n int, opts *options) (result, error) {
	relay, err := testserver.NewRelay(srv.addr)
	if err != nil {
		return result{}, err
	}
	defer relay.Close()
	var clients []*holdfast.Client
	defer func() {
		for _, c := range clients {
			_ = c.Close()
		}
	}()
	for range n {
		c, err := srv.open(context.Background(), relay.Addr(), mode)
		if err != nil {
			return result{}, err
		}
		clients = append(clients, c)
	}
	relay.SetLatency(opts.latency)

	start := time.Now().Add(time.Duration(n) * warmUpPerClient)
	end := start.Add(opts.duration)
	ctx, cancel := context.WithDeadline(context.Background(), end)
	defer cancel()
	name := rand.Text()
	attempts, errs := make([][]attempt, n), make([]error, n)
	var wg sync.WaitGroup
	for i, c := range clients {
		wg.Go(func() { attempts[i], errs[i] = contend(ctx, c, i, name) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return result{}, err
	}
	return summarize(slices.Concat(attempts...), n, start, end)
}

// contend acquires and releases the lock until ctx is done.
func contend(ctx context.Context, c *holdfast.Client, id int, name string) ([]attempt, error) {
	var attempts []attempt
	for {
		a := attempt{client: id, requested: time.Now()}
		lease, err := c.Acquire(ctx, name)
		a.returned = time.Now()
		if err != nil && ctx.Err() != nil {
			return append(attempts, a), nil //nolint:nilerr // the measurement ended during the wait
		}
		if err != nil {
			return nil, err
		}
		<-time.After(holdTime)
		a.released = time.Now()
		attempts = append(attempts, a)
		if err := lease.Release(); err != nil && ctx.Err() == nil {
			return nil, err
		}
		<-time.After(thinkTime)
	}
}

// summarize computes the result for the period from start to end. It returns an error if two holds overlap.
func summarize(attempts []attempt, clients int, start, end time.Time) (result, error) {
	slices.SortFunc(attempts, func(a, b attempt) int { return a.returned.Compare(b.returned) })
	var (
		r           result
		gaps        []time.Duration
		idle        time.Duration
		lastRelease time.Time
		grants      = make([]int, clients)
	)
	for _, a := range attempts {
		r.maxWait = max(r.maxWait, min(a.returned.Sub(a.requested), a.returned.Sub(start)))
		if a.released.IsZero() {
			continue
		}
		gap := a.returned.Sub(lastRelease)
		if gap < 0 {
			return r, fmt.Errorf("two holds overlapped by %v", -gap)
		}
		if a.returned.After(start) && !lastRelease.IsZero() {
			gaps = append(gaps, gap)
			idle += gap
			grants[a.client]++
		}
		lastRelease = a.released
	}
	if len(gaps) == 0 {
		return r, errors.New("the lock never changed hands")
	}
	idle += max(end.Sub(lastRelease), 0) // a stall that lasts until the end counts too
	r.meanGap, r.medianGap = idle/time.Duration(len(gaps)), median(gaps)
	for _, n := range grants {
		if 2*n*clients < len(gaps) {
			r.starved++
		}
	}
	return r, nil
}

// measureRoundTrip returns the median time to echo one byte through a relay with the given latency.
func measureRoundTrip(latency time.Duration) (time.Duration, error) {
	echo, err := net.Listen("tcp", testserver.Addr(0))
	if err != nil {
		return 0, err
	}
	defer func() { _ = echo.Close() }()
	go func() {
		if conn, err := echo.Accept(); err == nil {
			_, _ = io.Copy(conn, conn)
			_ = conn.Close()
		}
	}()
	relay, err := testserver.NewRelay(echo.Addr().String())
	if err != nil {
		return 0, err
	}
	defer relay.Close()
	relay.SetLatency(latency)
	conn, err := net.Dial("tcp", relay.Addr())
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close() }()

	samples, buf := make([]time.Duration, 101), make([]byte, 1)
	for i := range samples {
		sent := time.Now()
		if _, err := conn.Write(buf); err != nil {
			return 0, err
		}
		if _, err := conn.Read(buf); err != nil {
			return 0, err
		}
		samples[i] = time.Since(sent)
	}
	return median(samples), nil
}

func median(samples []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(samples))[len(samples)/2]
}
