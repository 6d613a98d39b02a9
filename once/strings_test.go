package once_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/sqlrow"
)

func TestRunSurvivesReuseOfItsKey(t *testing.T) {
	withFixture(t, func(f *fixture) {
		key, overwrite := storetest.ReusedString("orders/7")
		var runCtx context.Context
		providerKey, err := once.Do(f.Context(), f.Runner, key, func(ctx context.Context) (string, error) {
			runCtx = ctx
			return once.ProviderKey(ctx), nil
		})
		storetest.Must(t, err)
		overwrite()

		if got := once.ProviderKey(runCtx); got != providerKey {
			f.Errorf("ProviderKey = %s after the call, want %s", got, providerKey)
		}
		if run, err := f.Forget(f.Context(), "orders/7"); !run.Done {
			f.Errorf("the key's record is %+v, %v; want a completed run", run, err)
		}
	})
}

func TestErrorsSurviveReuseOfKey(t *testing.T) {
	key, overwrite := storetest.ReusedString("orders/7")
	invalid := &once.Runner{}
	work := func(context.Context) (any, error) { return nil, nil }
	_, doErr := once.Do(t.Context(), invalid, key, work)
	_, txErr := once.Tx(t.Context(), invalid, sqlrow.Conn{}, key, work)
	_, forgetErr := invalid.Forget(t.Context(), key)
	overwrite()
	for _, err := range []error{doErr, txErr, forgetErr} {
		if err == nil || !strings.Contains(err.Error(), "orders/7") {
			t.Errorf("error %v, want one that names the key", err)
		}
	}
}

func TestMemoryStoreSurvivesReuseOfItsStrings(t *testing.T) {
	results := once.NewMemoryStore()
	text, overwrite := storetest.ReusedString("text")
	_, err := results.CompareAndSwap(t.Context(), text, "", text, time.Hour)
	storetest.Must(t, err)
	overwrite()
	if value, err := results.Load(t.Context(), "text"); value != "text" {
		t.Errorf("Load = %q, %v; want text", value, err)
	}
}
