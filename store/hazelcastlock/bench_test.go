package hazelcastlock

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver/hazelcasttest"
)

// BenchmarkPair takes and releases a lock, in turn by a client and by the two requests alone, and gives the medians.
// Then it renews 10,000 locks.
func BenchmarkPair(b *testing.B) {
	servers, err := hazelcasttest.Start(hazelcasttest.Version, time.Minute)
	if err != nil {
		b.Fatal(err)
	}
	defer servers.Remove()
	store, err := OpenStore(b.Context(), servers.URL(0), 0)
	if err != nil {
		b.Fatal(err)
	}
	s := store.(*Store)
	locks, err := holdfast.New(s, nil)
	if err != nil {
		b.Fatal(err)
	}
	defer locks.Close()
	b.Run("Turns", func(b *testing.B) {
		p := &party{session: s.session, name: "hand"}
		var byHand, client []time.Duration
		for b.Loop() {
			begin := time.Now()
			p.thread--
			_, err1 := s.ask(b.Context(), p.session, p.tryLock(newUUID(), 0))
			_, err2 := s.ask(b.Context(), p.session, p.unlock())
			middle := time.Now()
			err3 := locks.Do(b.Context(), "job", func(context.Context) error { return nil })
			if err := errors.Join(err1, err2, err3); err != nil {
				b.Fatal(err)
			}
			byHand, client = append(byHand, middle.Sub(begin)), append(client, time.Since(middle))
		}
		slices.Sort(byHand)
		slices.Sort(client)
		b.ReportMetric(float64(byHand[len(byHand)/2].Microseconds()), "µs/hand")
		b.ReportMetric(float64(client[len(client)/2].Microseconds()), "µs/client")
	})
	b.Run("Renew10000", func(b *testing.B) {
		holds := make([]*driver.Hold, 10_000)
		for i := range holds {
			r := &driver.Request{Name: strconv.Itoa(i), Owner: strconv.Itoa(i), TTL: time.Minute}
			if holds[i], err = s.Acquire(b.Context(), r); err != nil {
				b.Fatal(err)
			}
		}
		requests := s.conn.last
		for b.Loop() {
			if err := errors.Join(s.Renew(b.Context(), holds)...); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(s.conn.last-requests)/float64(b.N), "requests/op")
	})
}
