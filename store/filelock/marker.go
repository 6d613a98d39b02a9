package filelock

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Earlier versions of Holdfast keep a lock in a regular file, NAME.lock, and know only holders whose process is alive.
// So for as long as a lock has a file, NAME.lock is a marker that those versions fail to open: a symbolic link, or a
// directory on Windows. The marker is created and removed only under the mutex of the lock's file.

// earlierRecord matches the start of an earlier version's file: a holder's token, limit, owner and label.
var earlierRecord = regexp.MustCompile(`^\d+\t-?\d+\t[^\t]*\t([^\t]*)\t`)

// earlierWriteTime is how long an earlier version may take to write to a file that it has created.
const earlierWriteTime = time.Second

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
			if err := clearEarlierFile(path, info); err != nil {
				return err
			}
		}
	}
}

// clearEarlierFile removes a file that an earlier version no longer uses. Other programs have files named NAME.lock
// too, and it leaves those alone.
func clearEarlierFile(path string, info fs.FileInfo) error {
	data, readErr := os.ReadFile(path) // on Windows, that fails while the file is locked
	record := earlierRecord.FindSubmatch(data)
	holder := "an earlier version of Holdfast"
	switch {
	case record != nil:
		holder = fmt.Sprintf("%s (%s)", record[1], holder)
	case readErr != nil: // removeEarlierFile finds out why
	case len(bytes.Trim(data, "\x00")) == 0 && time.Since(info.ModTime()) < earlierWriteTime:
		return driver.HeldError(holder)
	default:
		return fmt.Errorf("%w: %s; move it, or use a directory that only Holdfast uses", errForeign, path)
	}
	err := removeEarlierFile(path)
	switch {
	case err == nil, errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, errInUse):
		return driver.HeldError(holder)
	}
	return fmt.Errorf("an earlier version of Holdfast has left a file; remove it once that version has stopped: %w", err)
}

func removeMarker(lockPath string) {
	if path := markerPath(lockPath); isMarker(path, lockPath) {
		_ = os.Remove(path)
	}
}
