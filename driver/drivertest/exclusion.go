package drivertest

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// oneHolderAtATime has parties in several clients, and in other processes if they can reach the store.
func oneHolderAtATime(t *test) {
	const parties, turns = 8, 10
	count, total := t.counter(), uint64(0)
	if t.has&processes != 0 {
		for range 2 {
			p := t.start(job{Name: t.names + "one", Parties: parties, Turns: turns, Counter: count.Name()})
			t.Go(func() {
				for range parties * turns {
					p.expect("counted")
				}
			})
			total += parties * turns
		}
	}
	for range 3 {
		c := t.client()
		for range parties {
			t.Go(func() {
				for range turns {
					h := t.take(c, "one", 1)
					count.add()
					t.free(c, h)
				}
			})
		}
		total += parties * turns
	}
	t.Wait()
	t.counted(count, total)
}

func namesDoNotCollide(t *test) {
	long := strings.Repeat("long/", (1024-len(t.names))/5)
	names := []string{
		"a", "A", "a/", "a/b", "a//b", "a b", "a ", " a", "a\\b", "a%2Fb", "a.b", ".", "..", "a:b", "{a}", "{a}b",
		"*", "a*", "?", "[a]", "-a", "~", "_", "%", "a_", "a%", "'", "\"", "`", "$(a)",
		"a\u00e4", "a\u0061\u0308", "\u6f22\u5b57", "\u202ea", "\U0001f512",
		long, long[:len(long)-1], long[:len(long)-1] + "x", long[:250], long[:251], long[:64], long[:63],
	}
	c, other := t.client(), t.client()
	var holds []*driver.Hold
	for _, name := range names {
		h := t.try(c, name, 1)
		if h == nil {
			t.Fatalf("%q collides with another name", name)
		}
		holds = append(holds, h)
	}
	for _, name := range names {
		t.refused(other, name, 1)
	}
	t.free(c, holds...)
}

func readersShareAndWritersDoNot(t *test) {
	a, b := t.client(), t.client()
	readers := []*driver.Hold{t.take(a, "doc", -1), t.take(b, "doc", -1), t.take(b, "doc", -1)}
	t.refused(a, "doc", 1)
	t.free(a, readers[0])
	t.free(b, readers[1])
	t.refused(a, "doc", 1)
	t.free(b, readers[2])
	writer := t.take(a, "doc", 1)
	t.refused(b, "doc", -1)
	t.free(a, writer)
}

func semaphoreOfThreeNeverHasFour(t *test) {
	clients := []*client{t.client(), t.client()}
	holds := []*driver.Hold{t.take(clients[0], "pool", 3), t.take(clients[0], "pool", 3), t.take(clients[0], "pool", 3)}
	t.refused(clients[1], "pool", 3)
	t.free(clients[0], holds...)
	var inside atomic.Int32
	for _, c := range clients {
		for range 8 {
			t.Go(func() {
				for range 10 {
					h := t.take(c, "pool", 3)
					if n := inside.Add(1); n > 3 {
						t.Errorf("%d hold a semaphore of 3", n)
					}
					driver.SleepJitter(t.ctx, time.Millisecond)
					inside.Add(-1)
					t.free(c, h)
				}
			})
		}
	}
	t.Wait()
}
