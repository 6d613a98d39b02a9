package filelock

import (
	"errors"
	"io/fs"
	"os"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// A lock file gets the directory's permissions only after it has been created with those that the umask allows.
func TestSecondUserWaitsForPermissionsOfNewFile(t *testing.T) {
	t.Chdir(t.TempDir()) // the second user has no access to its parent
	storetest.Must(t, errors.Join(os.Chmod(".", 0o777), os.WriteFile("job.hold", nil, 0o444)))
	s := openStore(t, t.TempDir())
	s.dir, s.permissions.mode = ".", 0o666
	defer s.Close()

	synctest.Test(t, func(t *testing.T) {
		// Root ignores permissions, so this thread accesses files as nobody. For other users, the calls do nothing.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		syscall.Setfsuid(65534)
		defer syscall.Setfsuid(os.Geteuid())

		r := request(driver.ExclusiveLimit)
		if _, err := s.Acquire(t.Context(), r); !errors.Is(err, fs.ErrPermission) {
			t.Fatalf("Acquire of a file that stays read-only = %v, want a permission error", err)
		}
		time.AfterFunc(50*time.Millisecond, func() { os.Chmod("job.hold", 0o666) })
		h, err := s.Acquire(t.Context(), r)
		storetest.Must(t, err)
		s.Release(t.Context(), h, 0)
	})
}
