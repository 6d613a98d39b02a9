// Package lockset decides in which order a set takes its locks. The client and the daemon both use it.
//
// Taking the locks one after another in sorted order cannot deadlock, but costs a round trip for each lock. A set
// therefore waits only for its first lock, and then tries the following ones at the same time. If a try misses, the set
// gives back the locks that come after the missed lock, and waits for the missed lock in its queue.
//
// A set thus never keeps a lock while it waits for an earlier lock, so sets cannot deadlock. It never gives back a lock
// that precedes a miss, and it waits in the same queue as every other caller, so it cannot starve.
package lockset

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const (
	// MinWait is the shortest wait with which a set tries several locks at a time. Two sets can each get a lock that the
	// other misses. One of them then gives its lock back, but the other has to wait for that, or both would fail.
	MinWait = time.Second

	// These limit the tries that a set has in flight, which would otherwise crowd out the other calls of its process.
	width      = 32
	cheapWidth = 128

	// missFactor divides the number of tries after each miss. One miss makes another likely, and each lock that a set
	// gives back has cost the store two requests, and has kept other callers waiting.
	missFactor = 4
)

// Width returns how many locks a set may try at a time on the given store, if it waits up to wait for each lock.
func Width(info *driver.Info, wait time.Duration) int {
	switch {
	case wait < MinWait:
		return 1
	case info.CheapLocks:
		return cheapWidth
	}
	return width
}

// A Set acquires single locks for [Acquire], which identifies each lock by its index in the sorted names. The set
// collects the locks that Wait and Keep give it. A Grant is a lock that the set has taken, but may have to give back.
type Set[Grant any] interface {
	// Wait acquires lock i as an ordinary call would. The set then has every earlier lock.
	Wait(i int) error

	// Try takes lock i if it is free, without waiting for a holder. It reports no error, because Wait follows a failure.
	// Calls of Try run concurrently with each other.
	Try(i int) (g Grant, ok bool)

	// Keep adds the grant of lock i to the set, which then has every earlier lock. If Keep fails, g is given back.
	Keep(i int, g Grant) error

	// GiveBack releases a grant, and blocks until the store has answered or timed out. Calls of GiveBack run concurrently
	// with each other and with Wait.
	GiveBack(g Grant)
}

// Acquire takes the n locks of set, and tries at most width of them at a time; see [Width]. It returns the first error
// of Wait or Keep, and the caller must then release the locks that the set has collected. Every other grant has been
// given back by then, unless ctx is done, in which case GiveBack continues in the background.
func Acquire[Grant any](ctx context.Context, set Set[Grant], n, width int) error {
	var spare []try[Grant] // the tries that came after the latest miss
	for next := 0; next < n; {
		givenBack := giveBack(ctx, set, spare)
		err := set.Wait(next)
		givenBack()
		if err != nil {
			return err
		}
		next, spare = next+1, nil

		for spare == nil && min(width, n-next) > 1 {
			count := min(width, n-next)
			tries := tryTogether(set, next, count)
			for ; len(tries) > 0 && tries[0].ok; tries, next = tries[1:], next+1 {
				if err := set.Keep(next, tries[0].grant); err != nil {
					giveBack(ctx, set, tries)()
					return err
				}
			}
			if len(tries) > 0 {
				spare = tries
				width = count / missFactor
			}
		}
	}
	return nil
}

// A try is the result of [Set.Try].
type try[Grant any] struct {
	grant Grant
	ok    bool
}

// tryTogether tries count locks concurrently, beginning with lock first.
func tryTogether[Grant any](set Set[Grant], first, count int) []try[Grant] {
	tries := make([]try[Grant], count)
	var wg sync.WaitGroup
	for i := range tries {
		wg.Go(func() { tries[i].grant, tries[i].ok = set.Try(first + i) })
	}
	wg.Wait()
	return tries
}

// giveBack starts to give back the grants of tries. It returns a function that blocks until that or ctx is done.
func giveBack[Grant any](ctx context.Context, set Set[Grant], tries []try[Grant]) (wait func()) {
	done := make(chan struct{}, len(tries))
	grants := 0
	for _, t := range tries {
		if t.ok {
			grants++
			go func() {
				set.GiveBack(t.grant)
				done <- struct{}{}
			}()
		}
	}
	return func() {
		for range grants {
			select {
			case <-done:
			case <-ctx.Done():
				return
			}
		}
	}
}
