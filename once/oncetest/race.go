package oncetest

import (
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/race"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/once"
)

// testNewKeys lets independent clients race at the moments when a record is created, is deleted and expires.
func (s *suite) testNewKeys() {
	r := &racers{suite: s}
	for range race.Clients {
		r.clients = append(r.clients, s.open(s.T))
	}
	duration := time.Second
	rounds := []func(string){r.raceToCreate, r.raceAgainstExpiry, r.raceAgainstExpiry}
	if tier.IsLong() {
		duration = time.Minute
		rounds = slices.Repeat(rounds, 6)
	}
	race.Repeat(s, duration, rounds...)
}

// racers are the clients of testNewKeys.
type racers struct {
	*suite
	clients []once.ResultStore
}

// raceToCreate races to create a record, and then to create it again while it is being deleted.
func (r *racers) raceToCreate(key string) {
	var missing [race.Clients]string
	value := r.raceToSwap(key, missing)
	if value == "" {
		r.Errorf("no client could create %q", key)
		return
	}
	r.raceToSwap(key, missing, func() { r.wantDelete(key, value, true) })
}

// raceAgainstExpiry races a late update of a record against two clients that take it for expired.
func (r *racers) raceAgainstExpiry(key string) {
	const ttl = time.Second
	start := time.Now()
	r.wantSwap(key, "", "old", ttl, true)
	retry.Sleep(r.Context(), ttl-time.Since(start))
	r.raceToSwap(key, [...]string{"old", "", ""})
}

// raceToSwap has each client replace the value that it expects, beside the other calls. It checks that at most one
// succeeds and that its value stays. It returns that value, or "" if there is no winner.
func (r *racers) raceToSwap(key string, expected [race.Clients]string, calls ...func()) string {
	written := make(chan string, race.Clients)
	for i, client := range r.clients {
		calls = append(calls, func() {
			value := "client " + strconv.Itoa(i)
			swapped, err := client.CompareAndSwap(r.Context(), r.prefix+key, expected[i], value, time.Hour)
			if err != nil {
				r.Errorf("CompareAndSwap(%q): %v", key, err)
			}
			if swapped {
				written <- value
			}
		})
	}
	race.Run(calls...)
	if len(written) == 0 {
		return ""
	}
	if len(written) > 1 {
		r.Errorf("%d clients swapped %q from the values %q, want at most one", len(written), key, expected)
	}
	value := <-written
	got, err := r.store.Load(r.Context(), r.prefix+key)
	if got != value || err != nil {
		r.Errorf("Load(%q) = %q, %v; want the winner's value %q", key, got, err, value)
	}
	return value
}
