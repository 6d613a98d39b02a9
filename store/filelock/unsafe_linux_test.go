//go:build integration

package filelock

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
)

const stranger = 4711 // a user and a group

// makeDir needs root.
func makeDir(t *testing.T, path string, mode fs.FileMode, uid, gid int) string {
	t.Helper()
	storetest.Must(t, errors.Join(os.Mkdir(path, 0o700), os.Chown(path, uid, gid), os.Chmod(path, mode)))
	return path
}

func TestDirectoryOfAnotherUser(t *testing.T) {
	const likeTmp = fs.ModeSticky | 0o777
	link := func(t *testing.T, target, path string, uid int) string {
		storetest.Must(t, errors.Join(os.Symlink(target, path), os.Lchown(path, uid, uid)))
		return path
	}
	for name, test := range map[string]struct {
		setUp   func(t *testing.T, tmp string) string
		refused bool
	}{
		"new":         {func(_ *testing.T, tmp string) string { return tmp + "/locks" }, false},
		"/tmp itself": {func(_ *testing.T, tmp string) string { return tmp }, false},
		"a stranger's": {func(t *testing.T, tmp string) string {
			return makeDir(t, tmp+"/locks", likeTmp, stranger, stranger)
		}, true},
		"root's": {func(t *testing.T, tmp string) string { return makeDir(t, tmp+"/locks", likeTmp, 0, stranger) }, false},
		"inside a stranger's": {func(t *testing.T, tmp string) string {
			return makeDir(t, tmp+"/shop", 0o755, stranger, stranger) + "/locks/"
		}, true},
		"a service's, as in /var/lib": {func(t *testing.T, _ string) string {
			return makeDir(t, t.TempDir()+"/locks", 0o700, stranger, stranger)
		}, false},
		"a stranger's link": {func(t *testing.T, tmp string) string {
			return link(t, t.TempDir(), tmp+"/locks", stranger)
		}, true},
		"the user's link": {func(t *testing.T, tmp string) string { return link(t, t.TempDir(), tmp+"/locks", 0) }, false},
		"the user's link to a stranger's": {func(t *testing.T, tmp string) string {
			return link(t, makeDir(t, tmp+"/locks", likeTmp, stranger, stranger), t.TempDir()+"/locks", 0)
		}, true},
		"shared with the user's group": {func(t *testing.T, tmp string) string {
			return makeDir(t, tmp+"/locks", fs.ModeSetgid|0o770, stranger, os.Getegid())
		}, false},
		"shared with another group": {func(t *testing.T, tmp string) string {
			return makeDir(t, tmp+"/locks", fs.ModeSetgid|0o770, stranger, stranger)
		}, true},
		"a container's volume": {func(t *testing.T, tmp string) string {
			dir := makeDir(t, tmp+"/locks", 0o700, 0, 0)
			mountTmpfs(t, dir, 0)
			storetest.Must(t, os.Chown(dir, stranger, stranger))
			return dir
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := test.setUp(t, makeDir(t, t.TempDir()+"/tmp", likeTmp, 0, 0))
			_, newErr := New(dir)
			_, openErr := OpenStore(t.Context(), "file://"+dir)
			for _, err := range []error{newErr, openErr} {
				if !test.refused {
					storetest.Must(t, err)
				} else if !errors.Is(err, holdfast.ErrUnsafe) || !strings.Contains(err.Error(), "belongs to user 4711") {
					t.Errorf("error = %v, want %v with the owner", err, holdfast.ErrUnsafe)
				}
			}

			_, err := OpenStore(t.Context(), "file://"+dir+"?accept=lost-locks")
			storetest.Must(t, err)
			// This is how the commands that only read, renew, release or break open a store.
			_, err = OpenStore(callinfo.WithOpenOptions(t.Context(), callinfo.OpenOptions{InspectOnly: true}), "file://"+dir)
			storetest.Must(t, err)
		})
	}
}

func TestUserTrustsOwnAndRootsDirectory(t *testing.T) {
	tmp := &syscall.Stat_t{Mode: 0o1777}
	for uid, want := range map[uint32]bool{0: false, 1000: false, stranger: true} {
		if got := (user{uid: 1000}).distrusts(&syscall.Stat_t{Mode: 0o700, Uid: uid}, tmp); got != want {
			t.Errorf("user 1000 distrusts a directory of user %d: %t, want %t", uid, got, want)
		}
	}
}

func TestRootLeavesFilesToTheDirectorysOwner(t *testing.T) {
	s := openStore(t, makeDir(t, t.TempDir()+"/locks", 0o770, stranger, stranger))
	mustAcquire(t, s, detached(time.Hour))
	results, err := s.Results(t.Context())
	storetest.Must(t, err)
	_, err = results.CompareAndSwap(t.Context(), "key", "", "value", time.Hour)
	storetest.Must(t, err)
	for _, name := range []string{"job.hold", "key.result"} {
		var stat syscall.Stat_t
		storetest.Must(t, syscall.Stat(filepath.Join(s.dir, name), &stat))
		if stat.Uid != stranger || stat.Gid != stranger || stat.Mode&0o777 != 0o660 {
			t.Errorf("%s belongs to %d:%d with mode %o, want the directory's", name, stat.Uid, stat.Gid, stat.Mode)
		}
	}
}

func TestDirectoryInMemory(t *testing.T) {
	// Unlike a mount of the test's own, this one is visible to every goroutine.
	inMemory, err := os.MkdirTemp("/dev/shm", "filelock")
	storetest.Must(t, err)
	defer os.RemoveAll(inMemory)
	run := func(url, key string) (string, error) {
		c := openDir(t, url)
		defer c.Close()
		runner := &once.Runner{Locks: c}
		return once.Do(t.Context(), runner, key, func(context.Context) (string, error) { return "done in " + url, nil })
	}

	if _, err := run(inMemory, "new"); !errors.Is(err, holdfast.ErrUnsafe) ||
		!strings.Contains(err.Error(), inMemory+" is in memory") || !strings.Contains(err.Error(), "accept=lost-results") {
		t.Errorf("a new run in memory = %v, want %v with the directory and the remedy", err, holdfast.ErrUnsafe)
	}
	_, err = run(storetest.DiskDir(t), "new")
	storetest.Must(t, err)
	stored, err := run(inMemory+"?accept=lost-results", "stored")
	storetest.Must(t, err)
	if replayed, err := run(inMemory, "stored"); replayed != stored {
		t.Errorf("a replay in memory = %q, %v; want %q", replayed, err, stored)
	}
	mustAcquire(t, openStore(t, inMemory), request(driver.ExclusiveLimit))
}
