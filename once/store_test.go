package once_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
	"github.com/holdfast-go/holdfast/store/fallback"
	"github.com/holdfast-go/holdfast/store/memlock"
)

func TestMemoryStore(t *testing.T) {
	store := once.NewMemoryStore()
	oncetest.Run(t, func(*testing.T) once.ResultStore { return store })
}

func TestCheckRoomReservesSpaceForLocks(t *testing.T) {
	for _, c := range []struct {
		name       string
		space      driver.Space
		old, value string
		want       error
	}{
		{"new key below the limit", driver.Space{Capacity: 1000, Used: 695}, "", "value", nil},
		{"new key above the limit", driver.Space{Capacity: 1000, Used: 696}, "", "value", once.ErrFull},
		{"shorter value in a full store", driver.Space{Capacity: 1000, Used: 1000}, "value", "less", nil},
		{"large disk", driver.Space{Capacity: 1000, Used: 965, ReserveBase: 100}, "", "value", nil},
		{"end of a large disk", driver.Space{Capacity: 1000, Used: 966, ReserveBase: 100}, "", "value", once.ErrFull},
		{"small disk", driver.Space{Capacity: 1000, Used: 695, ReserveBase: 5000}, "", "value", nil},
		{"unknown capacity", driver.Space{Used: 1000}, "", "value", nil},
	} {
		if err := once.CheckRoom("the disk", c.space, c.old, c.value); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
}

func newProvidingStore() driver.Store { return storetest.WithMemoryResults(memlock.New()) }

// openDown returns a store that stays unavailable.
func openDown(t *testing.T) driver.Store {
	t.Helper()
	store, err := holdfast.OpenLazy(t.Context(), func(context.Context) (driver.Store, error) {
		return nil, driver.ErrUnavailable
	})
	storetest.Must(t, err)
	return store
}

func TestResultsOfStoreOpenedDuringOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := once.ResultsOf(t.Context(), openDown(t))
		storetest.WantError(t, "ResultsOf during the outage", err, holdfast.ErrUnavailable)

		want := once.NewMemoryStore()
		store := storetest.WithResults(memlock.New(), want)
		results, err := once.ResultsOf(t.Context(), storetest.OpenLate(t, store))
		if err != nil || results != want {
			t.Errorf("ResultsOf after the outage = %v, %v, want the store's results", results, err)
		}
	})
}

func TestResultsOfUnsupportedStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		withFallback := func(primary driver.Store) driver.Store { return fallback.New(primary, fallback.None) }
		for name, tt := range map[string]struct {
			store driver.Store
			want  string
		}{
			"memlock":               {memlock.New(), "once.NewMemoryStore"},
			"fallback":              {withFallback(newProvidingStore()), "two holders"},
			"fallback in an outage": {withFallback(openDown(t)), "two holders"},
			"fallback opened late":  {storetest.OpenLate(t, withFallback(newProvidingStore())), "two holders"},
		} {
			_, err := once.ResultsOf(t.Context(), tt.store)
			if !errors.Is(err, holdfast.ErrUnsupported) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: ResultsOf = %v, want ErrUnsupported that mentions %q", name, err, tt.want)
			}
			storetest.Must(t, tt.store.Close())
		}
	})
}
