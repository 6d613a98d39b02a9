//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/engine/runrecord"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/memlock"
)

const (
	resultsWork   = "results   can be stored"
	resultsLacked = "results   cannot be stored"
	resultsBroken = "results   broken"
)

// faultyResults fails either the writes of new records or those of existing ones.
type faultyResults struct {
	once.ResultStore
	insertErr, updateErr error
}

func (r faultyResults) CompareAndSwap(ctx context.Context, key, old, value string, ttl time.Duration) (bool, error) {
	switch {
	case old == "" && r.insertErr != nil:
		return false, r.insertErr
	case old != "" && r.updateErr != nil:
		return false, r.updateErr
	}
	return r.ResultStore.CompareAndSwap(ctx, key, old, value, ttl)
}

func TestDoctorChecksResults(t *testing.T) {
	denied := fmt.Errorf("%w: no permission", driver.ErrDenied)
	for name, tt := range map[string]struct {
		results faultyResults
		exit    int
		want    string
	}{
		"Working":      {faultyResults{}, 0, resultsWork},
		"OnlyLocks":    {faultyResults{insertErr: denied}, 0, resultsLacked},
		"CannotFinish": {faultyResults{updateErr: denied}, 1, resultsBroken},
		"Full":         {faultyResults{insertErr: once.ErrFull}, 1, resultsBroken},
		"Failing":      {faultyResults{insertErr: errors.New("no such column")}, 1, resultsBroken},
	} {
		t.Run(name, func(t *testing.T) {
			tt.results.ResultStore = once.NewMemoryStore()
			e := serveStore(t, storeWithResults{memlock.New(), tt.results}, nil)
			e.start("doctor").wantExit(tt.exit, tt.want)
			for entry, err := range tt.results.Scan(t.Context(), "") {
				noError(t, err)
				if entry.Key != runrecord.ReservedPrefix+"store-id" { // which is the daemon's own
					t.Errorf("doctor has left the record %s", entry.Key)
				}
			}
		})
	}
}

func TestDoctorNotesStoreWithoutResults(t *testing.T) {
	e := serveStore(t, memlock.New(), nil)
	e.start("doctor", "--json").wantExit(0, `"results":"unsupported"`, "memory cannot store results", `"ok":true`)
}

// lockOnlyStore is like a SQL store whose user has no access to the table for results.
type lockOnlyStore struct{ driver.Store }

func (lockOnlyStore) Results(context.Context) (once.ResultStore, error) {
	return nil, netcall.OpenError(fmt.Errorf("%w: no permission for the table", driver.ErrDenied))
}

func TestDoctorNotesDaemonThatIsLimitedToLocks(t *testing.T) {
	e := serveStore(t, lockOnlyStore{memlock.New()}, nil)
	e.start("doctor", "--json").wantExit(0, `"results":"denied"`, "no permission for the table")
	e.start("once", "k", "--", "true").wantExit(69, "no permission for the table") // rather than retrying
}

func TestDoctorLeavesNoResultFile(t *testing.T) {
	e := newFileEnv(t)
	e.start("doctor", "--json").wantExit(0, `"results":"ok"`)
	noError(t, filepath.WalkDir(strings.TrimPrefix(e.store, "file://"), func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, "result") {
			t.Errorf("doctor has left %s", path)
		}
		return err
	}))
}
