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

func TestListFailsInDirectoryThatItCannotRead(t *testing.T) {
	s := openStore(t, t.TempDir())
	mustAcquire(t, s, request(driver.ExclusiveLimit))
	storetest.Must(t, os.Chmod(s.dir, 0o300))
	defer os.Chmod(s.dir, 0o700)

	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	syscall.Setfsuid(65534)
	defer syscall.Setfsuid(os.Geteuid())
	var last error
	for _, err := range s.List(t.Context(), "", false) {
		last = err
	}
	storetest.WantError(t, "List", last, fs.ErrPermission)
}

func TestOtherProgramsLockDirectoryIsKept(t *testing.T) {
	s := openStore(t, t.TempDir())
	path := markerPath(s.path("job"))
	storetest.Must(t, os.Mkdir(path, 0o700))
	h := mustAcquire(t, s, request(driver.ExclusiveLimit))
	storetest.Must(t, errors.Join(s.Release(t.Context(), h, 0), s.Close()))
	_, err := os.Stat(path)
	storetest.Must(t, err)
}
