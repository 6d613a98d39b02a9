//go:build integration

package pglock_test

import (
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func TestReadOnlySettingLeftOnPooledConnection(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	pooler := startPooler(t, s, "default_pool_size = 1")
	leak := func() { execute(t, pooler.URL()+simpleProtocol, "SET default_transaction_read_only = on") }

	leak()
	runner := openRunner(t, pooler.URL())
	store := runner.Locks.Store()
	appResults, err := once.NewSQLStore(t.Context(), openDB(t, pooler.URL()+simpleProtocol))
	must(t, err)
	leak()
	h := acquire(t, store, "job")
	leak()
	must(t, storetest.Renew(t, store, h))
	leak()
	wantKind(t, "CompareAndSwap", writeResult(t.Context(), runner.Results), driver.ErrRefused)
	leak()
	wantKind(t, "the application's CompareAndSwap", writeResult(t.Context(), appResults), driver.ErrRefused)
	leak()
	wantResult(t, runner, "key", "receipt", "receipt")

	// The server's own setting is how an old primary is fenced.
	makeReadOnly(t, s)
	awaitSQL(t, pooler.URL()+simpleProtocol, "current_setting('transaction_read_only')::bool")
	leak()
	_, acquireErr := store.Acquire(t.Context(), newRequest("other"))
	_, openErr := pglock.OpenStore(t.Context(), pooler.URL())
	for _, err := range []error{acquireErr, openErr, writeResult(t.Context(), runner.Results)} {
		if !driver.IsOutage(err) {
			t.Errorf("got %v from a read-only server, want an outage", err)
		}
	}
}
