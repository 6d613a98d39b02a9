package driver_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
)

func TestLoweredClassIsRefusedUnlessAccepted(t *testing.T) {
	for accepted, refused := range map[driver.Risk]bool{"": true, driver.LostResults: true, driver.LostLocks: false} {
		info := driver.Info{Class: driver.ClassSinglePrimary, Accepted: accepted}
		if err := info.Refusal(); err != nil {
			t.Errorf("a store with its full class is refused: %v", err)
		}
		info.Lower("Set fsync to on.")
		if err := info.Refusal(); (err != nil) != refused {
			t.Errorf("with accept=%s, Refusal() = %v", accepted, err)
		}
	}
}

func TestRefusalIsPermanentAndNamesBothWaysOut(t *testing.T) {
	err := driver.LostResults.Refusal("Set fsync to on.")
	if !errors.Is(err, driver.ErrUnsafe) || !errors.Is(err, driver.ErrUnsupported) || driver.IsTemporary(err) {
		t.Errorf("%v has the wrong kind", err)
	}
	for _, want := range []string{"Set fsync to on.", "accept=lost-results"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q lacks %q", err, want)
		}
	}
}
