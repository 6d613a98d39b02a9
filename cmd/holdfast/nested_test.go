//go:build unix

package main

import (
	"context"
	"sync"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/driverkit/admission"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// A groupStore notes the group in which each lock was requested.
type groupStore struct {
	driver.Store
	groups sync.Map // by lock name
}

func (s *groupStore) Acquire(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
	s.groups.Store(r.Name, admission.GroupOf(ctx))
	return s.Store.Acquire(ctx, r)
}

func TestNestedRunIsNotNewWork(t *testing.T) {
	store := &groupStore{Store: memlock.New()}
	e := serveStore(t, store, nil)
	e.start("run", "outer", "--", "holdfast", "run", "inner", "--", "true").wantExit(0)
	for name, nested := range map[string]bool{"outer": false, "inner": true} {
		if group, _ := store.groups.Load(name); (group != "") != nested || group == nil {
			t.Errorf("lock %s was requested in the group %q", name, group)
		}
	}
}
