package server

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestLoweredClassIsAnnounced(t *testing.T) {
	const classWarning = "the store's class is lowered to best-effort: The server evicts locks."
	for name, openErr := range map[string]error{"OpenedAtOnce": nil, "OpenedLate": driver.ErrUnavailable} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store, err := holdfast.OpenLazy(t.Context(), func(context.Context) (driver.Store, error) {
					evicting := storetest.WithInfo(newGraceStore(), func(i *driver.Info) { i.Lower("The server evicts locks.") })
					return storetest.WithMemoryResults(evicting), openErr
				})
				must(t, err)
				openErr = nil
				var logged bytes.Buffer
				d := newDaemon(t, store, &Options{Logger: textLogger(&logged)})

				lease := d.post(http.StatusOK, "/v1/acquire", `{"name":"a","wait_ms":60000}`)
				equal(t, "warning", lease.Warning, classWarning)
				lease = d.post(http.StatusOK, "/v1/acquire", `{"name":"b","ttl_ms":300000}`)
				if !strings.Contains(lease.Warning, classWarning) || !strings.Contains(lease.Warning, longTTLWarning) {
					t.Errorf("the warning for a long TTL is %q, want both risks", lease.Warning)
				}
				must(t, d.Close())
				equal(t, "announcements in the log", strings.Count(logged.String(), classWarning), 1)
			})
		})
	}
}
