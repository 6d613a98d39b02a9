//go:build unix

package filelock

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

func defaultDir() (dir, warning string, err error) {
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

// openNoFollow is like os.OpenFile, but is safe against symbolic links and named pipes left by other users.
func openNoFollow(path string, flags int, perm fs.FileMode) (*os.File, error) {
	return os.OpenFile(path, flags|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, perm)
}

// replaceFile renames a file and syncs the change to disk.
func replaceFile(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
