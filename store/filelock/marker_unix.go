//go:build unix

package filelock

import (
	"errors"
	"os"
	"path/filepath"
)

func createMarker(path, lockPath string) error { return os.Symlink(filepath.Base(lockPath), path) }

func isMarker(path, lockPath string) bool {
	target, _ := os.Readlink(path)
	return target == filepath.Base(lockPath)
}

// removeEarlierFile removes the file of an earlier version in the way that version does, or returns errInUse.
func removeEarlierFile(path string) error {
	f, err := openFile(path, nil)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // nothing is written to it
	wholeFile := byteRange{0, 0}
	locked, err := f.lock(tryExclusive, wholeFile)
	if err != nil {
		return err
	}
	if !locked {
		return errInUse
	}
	defer f.unlock(wholeFile)
	if _, err = f.checkPath(); errors.Is(err, errRemoved) {
		return nil
	} else if err != nil {
		return err
	}
	return f.remove()
}
