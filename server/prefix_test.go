package server

import (
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/daemonlock"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// A sidecar may share its environment with an application, whose client has already applied it.
func TestDaemonIgnoresPrefixVariable(t *testing.T) {
	t.Setenv("HOLDFAST_PREFIX", "staging/")
	d := newDaemon(t, memlock.New(), nil)
	locks, err := daemonlock.Open(t.Context(), "holdfast://"+listen(t, d.Handler()), nil)
	storetest.Must(t, err)
	defer locks.Close()
	lease, err := locks.Acquire(t.Context(), "a")
	storetest.Must(t, err)
	defer lease.Release()

	d.post(423, "/v1/acquire", `{"name":"staging/a"}`)
	lock, err := locks.Inspect(t.Context(), "a")
	if err != nil || len(lock.Holders) != 1 {
		t.Errorf("Inspect = %+v, %v; want one holder", lock, err)
	}
}
