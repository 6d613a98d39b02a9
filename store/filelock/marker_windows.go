package filelock

import (
	"errors"
	"os"
)

// createMarker makes a directory, because a symbolic link needs a privilege.
func createMarker(path, _ string) error {
	return retryWhileBusy(func() error { return os.Mkdir(path, 0o700) })
}

func isMarker(path, _ string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// removeEarlierFile removes the file of an earlier version, or returns errInUse if any process has it open.
func removeEarlierFile(path string) error {
	err := os.Remove(path)
	if errors.Is(err, errSharingViolation) {
		return errInUse
	}
	return err
}
