package server

import (
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

// newGraceStore returns a store with results and a grace period of 9 seconds.
func newGraceStore() driver.Store {
	store := storetest.WithInfo(newStore(), func(i *driver.Info) { i.Grace = 9 * time.Second })
	return storetest.WithMemoryResults(store)
}

// withLossless sets whether a store claims that it cannot lose a lock.
func withLossless(s driver.Store, lossless bool) driver.Store {
	store := storetest.WithInfo(s, func(i *driver.Info) { i.Lossless = lossless })
	return storetest.WithMemoryResults(store)
}

const longTTLWarning = "the TTL of 5m0s exceeds the grace period of 9s"

func textLogger(w *bytes.Buffer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func TestGracePeriodShortensDefaultTTLOfLazyStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		openErr := driver.ErrUnavailable
		store, err := holdfast.OpenLazy(t.Context(), func(context.Context) (driver.Store, error) {
			return newGraceStore(), openErr
		})
		must(t, err)
		openErr = nil
		d := newDaemon(t, store, nil)
		for _, name := range []string{"first", "second"} {
			lease := d.post(http.StatusOK, "/v1/acquire", `{"name":%q,"wait_ms":60000}`, name)
			if ttl := lease.TTL.Duration(); ttl > 9*time.Second {
				t.Errorf("the %s lease lasts %v, which exceeds the grace period", name, ttl)
			}
		}
	})
}

func TestLeaseSaysWhenToRenew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const request = `{"name":"a","ttl_ms":300000}`
		lease := newDaemon(t, newStore(), nil).post(http.StatusOK, "/v1/acquire", request)
		equal(t, "renew_in_ms without a grace period", lease.RenewIn, 97_983)

		d := newDaemon(t, withLossless(newGraceStore(), true), nil)
		lease = d.post(http.StatusOK, "/v1/acquire", request)
		equal(t, "renew_in_ms", lease.RenewIn, 3000)
		equal(t, "ttl_ms", lease.TTL, 293_950)
		equal(t, "warning on a lossless store", lease.Warning, "")
		equal(t, "renew_in_ms after a renewal", d.post(http.StatusOK, "/v1/renew", `{"id":%q}`, lease.ID).RenewIn, 3000)
	})
}

func TestLongTTLWarning(t *testing.T) {
	const label = `"label":"app (recoverable tag)"`
	for name, use := range map[string]func(d *daemon, lock string) (warning string){
		"acquire": func(d *daemon, lock string) string {
			return d.post(http.StatusOK, "/v1/acquire", `{"name":%q,"ttl_ms":300000}`, lock).Warning
		},
		"begin": func(d *daemon, lock string) string {
			return d.post(http.StatusOK, "/v1/once/begin", `{"prefix":%q,"key":"k","ttl_ms":300000}`, lock).Run.Warning
		},
		"renew": func(d *daemon, lock string) string {
			lease := d.post(http.StatusOK, "/v1/acquire", `{"name":%q}`, lock)
			return d.post(http.StatusOK, "/v1/renew", `{"id":%q,"ttl_ms":300000}`, lease.ID).Warning
		},
		"recover": func(d *daemon, lock string) string {
			d.post(http.StatusOK, "/v1/acquire", `{"name":%q,%s}`, lock, label)
			return d.post(http.StatusOK, "/v1/recover", `{"name":%q,"ttl_ms":300000}`, lock).Warning
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var logged bytes.Buffer
				opts := tenants()
				opts.Logger = textLogger(&logged)
				d := newDaemon(t, newGraceStore(), opts)
				for _, lock := range []string{"shop/1", "shop/2", "bank/1"} {
					tenant, _, _ := strings.Cut(lock, "/")
					if warning := use(d.as(tenant), lock); !strings.Contains(warning, longTTLWarning) {
						t.Errorf("the warning for %s is %q", lock, warning)
					}
				}
				must(t, d.Close())
				equal(t, "warnings in the log, one for each caller", strings.Count(logged.String(), longTTLWarning), 2)
			})
		})
	}
}

// Without a result store, the daemon keeps its ID and its markers in locks with long TTLs.
func TestOnlyLeasesCauseLongTTLWarning(t *testing.T) {
	var logged bytes.Buffer
	d := newDaemon(t, storetest.WithoutResults(newGraceStore()), &Options{Logger: textLogger(&logged)})
	lease := d.post(http.StatusOK, "/v1/acquire", `{"name":"a","hold_at_least_ms":300000}`)
	equal(t, "warning", lease.Warning, "")
	d.post(http.StatusNoContent, "/v1/release", `{"id":%q,"delay_ms":300000}`, lease.ID)
	d.postAny("/v1/release", `{"name":"canceled","request_id":"r","unanswered":true}`)
	d.post(http.StatusOK, "/v1/acquire", `{"name":%q,"owner":%q,"ttl_ms":300000}`,
		format.AuxLockName("a", "guard"), driver.NewOwner())

	c, err := daemonlock.Open(t.Context(), "holdfast://"+listen(t, d.Handler()), nil)
	must(t, err)
	must(t, c.Do(t.Context(), "b", func(context.Context) error { return nil }, holdfast.HoldAtLeast(time.Hour)))
	must(t, c.Close())
	must(t, d.Close())
	if strings.Contains(logged.String(), "grace=") {
		t.Errorf("the log has a warning:\n%s", &logged)
	}
}

func TestDriverLearnsGracePeriod(t *testing.T) {
	for _, lossless := range []bool{false, true} {
		d := newDaemon(t, withLossless(newGraceStore(), lossless), nil)
		var logged bytes.Buffer
		url := "holdfast://" + listen(t, d.Handler())
		c, err := daemonlock.Open(t.Context(), url, &holdfast.Options{Logger: textLogger(&logged)})
		must(t, err)
		equal(t, "default TTL", c.TTL(), 9*time.Second)
		must(t, c.Do(t.Context(), "a", func(context.Context) error { return nil }, holdfast.TTL(5*time.Minute)))
		must(t, c.Close())
		equal(t, "warned", strings.Contains(logged.String(), longTTLWarning), !lossless)
	}
}

func TestLongLeaseThatNothingRenewsIsRefusedOnVolatileStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		volatile := storetest.WithInfo(newGraceStore(), func(i *driver.Info) { i.Volatile = "add a disk" })
		d := newDaemon(t, volatile, nil)
		d.post(http.StatusNotImplemented, "/v1/acquire", `{"name":"a","ttl_ms":300000,"unrenewed":true}`)
		d.post(http.StatusOK, "/v1/acquire", `{"name":"a","ttl_ms":300000}`)
		lease := d.post(http.StatusOK, "/v1/acquire", `{"name":"b","ttl_ms":9000,"unrenewed":true}`)
		d.post(http.StatusOK, "/v1/renew", `{"id":%q,"ttl_ms":300000}`, lease.ID) // a renewal is never refused
	})
}
