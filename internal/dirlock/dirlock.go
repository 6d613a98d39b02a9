// Package dirlock reserves a directory for one user at a time. The lock is advisory and ends with its process.
package dirlock

import (
	"errors"
	"io"
)

// ErrLocked means that another process or goroutine has locked the directory.
var ErrLocked = errors.New("directory is in use")

// TryLock locks dir until the result is closed. It returns [ErrLocked] instead of blocking.
func TryLock(dir string) (io.Closer, error) { return tryLock(dir) }
