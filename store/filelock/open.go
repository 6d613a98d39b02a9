//go:build linux || darwin

package filelock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
)

// Open returns a client for the directory named by a URL of the form file:///DIRECTORY. A nil o selects the default
// options. See [New] for the requirements on the directory.
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	s, err := OpenStore(ctx, url)
	if err != nil {
		return nil, err
	}
	return holdfast.New(s, o)
}

// OpenStore is like [Open] but returns the driver without a client.
func OpenStore(_ context.Context, url string) (driver.Store, error) {
	u := dsn.Parse(url, "", "file")
	if u.Scheme != "" && filepath.Clean("/"+u.Path) == "/" {
		u.Errorf("missing directory; use file:///DIRECTORY")
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	return New(u.Path)
}

// New returns a store that keeps its locks in dir, which it creates with mode 0700 if the parent exists. Lock files
// inherit the directory's permissions, so any user who can write to it can acquire locks. New returns
// [driver.ErrInvalid] if dir is not an absolute path or is world-writable without the sticky bit.
func New(dir string) (*Store, error) {
	if !filepath.IsAbs(dir) {
		return nil, fmt.Errorf("%w directory %q: must be an absolute path", driver.ErrInvalid, dir)
	}
	err := os.Mkdir(dir, 0o700)
	info, e := os.Stat(dir)
	switch {
	case e != nil:
		return nil, cmp.Or(err, e)
	case !info.IsDir():
		return nil, fmt.Errorf("%w path %q: not a directory", driver.ErrInvalid, dir)
	case info.Mode()&0o002 != 0 && info.Mode()&fs.ModeSticky == 0:
		return nil, fmt.Errorf("%w directory %s: any user could remove lock files; set its sticky bit",
			driver.ErrInvalid, dir)
	}
	return &Store{dir: dir, perm: info.Mode().Perm() & 0o666, idle: map[string]*file{}}, nil
}

// DefaultDir creates and returns the current user's lock directory: /run/lock/holdfast-UID, or /tmp/holdfast-UID if
// the user cannot write to /run/lock. It fails if the directory is accessible to other users.
//
// A read-only /run/lock usually means a sandboxed service, whose locks would not exclude the same user's other
// processes. In that case DefaultDir also returns a warning that the caller should display.
func DefaultDir() (dir, warning string, err error) {
	name := fmt.Sprintf("holdfast-%d", os.Getuid())
	preferred, fallback := "/run/lock/"+name, "/tmp/"+name
	dir, err = ensurePrivateDir(preferred)
	if errors.Is(err, syscall.EROFS) {
		warning = fmt.Sprintf("/run/lock is read-only, so locks are kept in %s and do not exclude processes that use %s; "+
			"make /run/lock writable or give all processes the same store URL", fallback, preferred)
	}
	if warning != "" || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		dir, err = ensurePrivateDir(fallback)
	}
	return dir, warning, err
}

// ensurePrivateDir creates dir if necessary and checks that only the current user can access it.
func ensurePrivateDir(dir string) (string, error) {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	info, err := os.Lstat(dir)
	if err != nil {
		return "", err
	}
	if s, ok := info.Sys().(*syscall.Stat_t); !ok || int(s.Uid) != os.Getuid() || info.Mode() != fs.ModeDir|0o700 {
		return "", fmt.Errorf("%s must be a directory owned by the current user with mode 0700", dir)
	}
	return dir, nil
}
