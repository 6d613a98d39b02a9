//go:build integration

package clients_test

import (
	"fmt"
	"slices"
	"time"
)

// crowd returns n more callers in the same process.
func (d *driver) crowd(name string, n int) (callers []*driver) {
	for i := range n {
		callers = append(callers, d.as(fmt.Sprint(name, i)))
	}
	return callers
}

// passThrough has the caller wait for a lock and release it at once.
func (d *driver) passThrough(lock fields) {
	d.t.Helper()
	d.send("acquire", lock)
	d.send("release")
}

// expectPassage reads the replies to passThrough and returns the fencing token.
func (d *driver) expectPassage() uint64 {
	d.t.Helper()
	token := d.expect(success).Token
	d.expect(success)
	return token
}

// The callers arrive in groups, because threads that start together have no order.
func crowd(s *scenario) {
	const waiters, groupSize, maxSockets = 300, 10, 15
	d := s.connect()
	_, release := s.rival(1)
	groups := slices.Collect(slices.Chunk(d.crowd("waiter", waiters), groupSize))
	for i, group := range groups {
		for _, caller := range group {
			caller.passThrough(s.lock)
		}
		d.awaitContenders(s.name, 1, (i+1)*groupSize)
	}
	s.awaitContenders(1, 1)
	if _, sockets := d.descriptors(); sockets > maxSockets {
		s.Errorf("%d waiters use %d sockets, want at most %d", waiters, sockets, maxSockets)
	}

	// A caller in the local queue has its own timeout and cancellation.
	d.call("held", "acquire", s.lock, fields{"wait_ms": 200})
	d.call("canceled", "acquire", s.lock, fields{"cancel_after_ms": 200})

	release()
	var previous uint64
	for i, group := range groups {
		var tokens []uint64
		for _, caller := range group {
			tokens = append(tokens, caller.expectPassage())
		}
		if slices.Min(tokens) <= previous {
			s.Errorf("a caller in group %d overtook the previous group", i)
		}
		previous = slices.Max(tokens)
	}
	s.expectContenders(0, 0)
}

func crowdAtConnectionLimit(s *scenario) {
	small := startDaemon(s.T, servers.redis.URL(), "--max-connections", "20")
	d := s.connect(small.url())
	serveAll := outlastCrowd(s, d)

	// The daemon refuses further waits, but that must not keep a waiter from a lock that has become free.
	late := s.other("/late")
	_, release := late.rival(1)
	d.as("late").passThrough(late.lock)
	<-time.After(time.Second) // if the waiter starts later, the test is merely weaker
	release()
	d.as("late").expectPassage()
	serveAll()
}

// outlastCrowd acquires a lock, whose lease must survive 60 waiters for one other lock and 60 for different ones.
// The result frees their locks, and expects all of them to be served.
func outlastCrowd(s *scenario, d *driver) (serveAll func()) {
	const waiters, ttl = 60, 12 * time.Second
	var wanted []*scenario
	var releases []func()
	for i := range waiters + 1 {
		lock := s.other(fmt.Sprint("/", i))
		_, release := lock.rival(1)
		wanted = append(wanted, lock)
		releases = append(releases, release)
	}
	d.call(success, "acquire", s.lock, fields{"ttl_ms": ttl.Milliseconds()})

	callers := d.crowd("waiter", 2*waiters)
	for i, caller := range callers {
		caller.passThrough(wanted[min(i, waiters)].lock)
	}
	d.keepHolding(ttl)
	d.call(success, "release")
	s.expectContenders(0, 0)

	return func() {
		for _, release := range releases {
			release()
		}
		for _, caller := range callers {
			caller.expectPassage()
		}
	}
}
