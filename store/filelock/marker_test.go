package filelock

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// The first file is Yarn's, and the second is one that flock(1) has created.
func TestOtherProgramsLockFileIsKept(t *testing.T) {
	for _, content := range []string{"# yarn lockfile v1\n", ""} {
		s := openStore(t, t.TempDir())
		path := markerPath(s.path("job"))
		earlier := time.Now().Add(-time.Minute)
		storetest.Must(t, errors.Join(os.WriteFile(path, []byte(content), 0o600), os.Chtimes(path, earlier, earlier)))

		_, err := s.Acquire(t.Context(), request(driver.ExclusiveLimit))
		storetest.WantError(t, "Acquire", err, errForeign)
		storetest.Must(t, s.Close())
		if data, err := os.ReadFile(path); err != nil || string(data) != content {
			t.Errorf("the file has %q, want %q; error %v", data, content, err)
		}
	}
}

// An earlier version creates its file before it locks and writes it.
func TestNewEmptyLockFileCountsAsHeld(t *testing.T) {
	s := openStore(t, t.TempDir())
	path := markerPath(s.path("job"))
	soon := time.Now().Add(time.Minute) // so that a slow machine cannot age the file
	storetest.Must(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, soon, soon)))
	wantHeld(t, s)
}
