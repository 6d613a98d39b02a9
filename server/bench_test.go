package server

import (
	"context"
	"net/http/httptest"
	"testing"

	"github.com/holdfast-go/holdfast/store/daemonlock"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// BenchmarkAcquireRelease measures an uncontended acquire and release over loopback HTTP, with an in-memory store.
func BenchmarkAcquireRelease(b *testing.B) {
	s, err := New(memlock.New(), nil)
	must(b, err)
	defer s.Close()
	web := httptest.NewServer(s.Handler())
	defer web.Close()
	locks, err := daemonlock.Open(b.Context(), "holdfast://"+web.Listener.Addr().String(), nil)
	must(b, err)
	defer locks.Close()
	b.ReportAllocs()
	for b.Loop() {
		must(b, locks.Do(b.Context(), "orders/42", func(context.Context) error { return nil }))
	}
}
