package once_test

import (
	"errors"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/once/oncetest"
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
		{"unknown capacity", driver.Space{Used: 1000}, "", "value", nil},
	} {
		if err := once.CheckRoom("the disk", c.space, c.old, c.value); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
}

func TestResultsOfUnsupportedStore(t *testing.T) {
	if _, err := once.ResultsOf(t.Context(), memlock.New()); !errors.Is(err, holdfast.ErrUnsupported) {
		t.Errorf("ResultsOf = %v, want ErrUnsupported", err)
	}
}
