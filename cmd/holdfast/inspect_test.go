//go:build unix

package main

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestList(t *testing.T) {
	e := newFileEnv(t)
	name := "a\u202eb"
	_, token, _ := e.hold(name)
	e.hold("orders/1")
	e.start("ls").wantExit(0, `a\u202eb`, "orders/1", "web1/job[77]", "REQUESTED")
	e.start("show", "--exit-code", "orders/1").wantExit(75)
	e.start("show", "--exit-code", "orders/2").wantExit(0)
	var r struct {
		Name    string
		Holders []struct {
			Token, Host string
			PID         int
		}
	}
	out := e.start("ls", "--json", "a").wantExit(0)
	err := json.Unmarshal([]byte(out), &r)
	if err != nil || r.Name != name || r.Holders[0].Token != token || r.Holders[0].PID != 77 {
		t.Errorf("%v: %s", err, out)
	}
	e.start("__complete", "run", "or").wantExit(0, "orders/1\n")
	e.launch("sh", "-c", "holdfast ls 1</dev/null").wantExit(74, "cannot write the output")
}

func TestListingsDistinguishFinishedJob(t *testing.T) {
	e := serveStore(t, memlock.New(), nil)
	e.start("cron", "--at-least", "1h", "report", "--", "true").wantExit(0)
	e.start("show", "--exit-code", "report").wantExit(75, "released, free in")
	e.start("ls").wantExit(0, "released, free in")
}

func TestDoctor(t *testing.T) {
	forEachStore(t, func(e *env) { e.start("doctor").wantExit(0, "200ms to 24h", "fencing tokens increase") })
}

func TestDoctorChecksEveryDaemon(t *testing.T) {
	tier.Slow(t)
	sameID := func(i *driver.Info) { i.ID = "original" }
	store := storetest.WithInfo(memlock.New(), sameID)
	copied := storetest.WithInfo(memlock.New(), sameID)
	e := serveStore(t, store, nil)
	with := func(other driver.Store) string {
		return e.store + "," + strings.TrimPrefix(startDaemon(t, other, nil), "holdfast://")
	}
	e.start("doctor", "--store", with(memlock.New())).wantExit(1, "different stores")
	e.start("doctor", "--store", with(copied)).wantExit(1, "different stores")
	e.start("doctor", "--store", with(store)+",127.0.0.1:1").
		wantExit(0, "original", e.store+" shares its locks", "127.0.0.1:1 could not be checked")
}

func TestDoctorDetectsMissingExpiry(t *testing.T) {
	tier.Slow(t)
	store := &storetest.Fake{Store: memlock.New()}
	store.AcquireFunc = func(ctx context.Context, r *driver.Request) (*driver.Hold, error) {
		extended := *r
		extended.TTL = driver.MaxTTL
		return store.Store.Acquire(ctx, &extended)
	}
	serveStore(t, store, nil).start("doctor").wantExit(1, "did not expire")
}
