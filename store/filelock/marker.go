package filelock

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/holdfast-go/holdfast/driver"
)

// Earlier versions of Holdfast keep a lock in a regular file, NAME.lock, and know only holders whose process is alive.
// So while a lock's queue has entries, NAME.lock is a marker that those versions fail to open: a symbolic link, or a
// directory on Windows. The marker is created and removed only under the mutex of the lock's file.

func markerPath(lockPath string) string { return strings.TrimSuffix(lockPath, suffix) + ".lock" }

// excludeEarlierVersion makes sure that a lock has its marker. It returns ErrHeld while an earlier version has the
// lock.
func excludeEarlierVersion(lockPath string) error {
	path := markerPath(lockPath)
	for {
		info, err := os.Lstat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			if err = createMarker(path, lockPath); !errors.Is(err, fs.ErrExist) {
				return err
			}
		case err != nil || !info.Mode().IsRegular():
			return err
		default:
			if err := removeEarlierFile(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return explainEarlierFile(path, err)
			}
		}
	}
}

func explainEarlierFile(path string, err error) error {
	if !errors.Is(err, errInUse) {
		return fmt.Errorf("an earlier version of Holdfast has left a file; remove it once that version has stopped: %w", err)
	}
	// The file begins with a holder's token, limit, owner, label and name.
	data, _ := os.ReadFile(path)
	if fields := strings.SplitN(string(data), "\t", 5); len(fields) == 5 {
		return driver.HeldError(fields[3] + " (an earlier version of Holdfast)")
	}
	return driver.HeldError("an earlier version of Holdfast")
}

func removeMarker(lockPath string) {
	path := markerPath(lockPath)
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
		_ = os.Remove(path)
	}
}
