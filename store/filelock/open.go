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

// Open opens the locks in the directory of a URL: file:///DIRECTORY.
func Open(ctx context.Context, url string, o *holdfast.Options) (*holdfast.Client, error) {
	s, err := OpenStore(ctx, url)
	if err != nil {
		return nil, err
	}
	return holdfast.New(s, o)
}

// OpenStore is Open for the driver alone.
func OpenStore(_ context.Context, url string) (driver.Store, error) {
	u := dsn.Parse(url, "", "file")
	if u.Scheme != "" && filepath.Clean("/"+u.Path) == "/" {
		u.Problem("a directory is missing: file:///DIRECTORY")
	}
	if err := u.Err(); err != nil {
		return nil, err
	}
	return New(u.Path)
}

// New makes a client of the locks in dir, which must be an absolute path. The directory is made with mode 0700 if
// its parent exists. Whoever may write in it may take locks: the files get its rights.
func New(dir string) (*Store, error) {
	err := os.Mkdir(dir, 0o700)
	info, e := os.Stat(dir)
	switch {
	case e != nil:
		return nil, cmp.Or(err, e)
	case !info.IsDir() || !filepath.IsAbs(dir):
		return nil, fmt.Errorf("%w: %s is not the absolute path of a directory", driver.ErrInvalid, dir)
	case info.Mode()&0o002 != 0 && info.Mode()&fs.ModeSticky == 0:
		return nil, fmt.Errorf("%w: anybody may remove files in %s: set its sticky bit", driver.ErrInvalid, dir)
	}
	return &Store{dir: dir, perm: info.Mode().Perm() & 0o666, idle: map[string]*file{}}, nil
}

// DefaultDir is the directory for the locks of this user on this host, which it makes: /run/lock/holdfast-UID, or
// /tmp/holdfast-UID if this user can never have that. It fails if others may enter it.
func DefaultDir() (string, error) {
	name := fmt.Sprintf("holdfast-%d", os.Getuid())
	dir, err := ensurePrivateDir("/run/lock/" + name)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		return ensurePrivateDir("/tmp/" + name)
	}
	return dir, err
}

// ensurePrivateDir makes dir if it does not exist.
func ensurePrivateDir(dir string) (string, error) {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	info, err := os.Lstat(dir)
	if err != nil {
		return "", err
	}
	if s, ok := info.Sys().(*syscall.Stat_t); !ok || int(s.Uid) != os.Getuid() || info.Mode() != fs.ModeDir|0o700 {
		return "", fmt.Errorf("%s must be a directory of this user with mode 0700", dir)
	}
	return dir, nil
}
