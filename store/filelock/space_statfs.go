//go:build linux || darwin

package filelock

import (
	"syscall"

	"github.com/holdfast-go/holdfast/driver"
)

// measureSpace returns the zero Space if the file system does not report its size. Blocks that only root may use count
// as used.
func measureSpace(dir string) driver.Space {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(dir, &stat); err != nil {
		return driver.Space{}
	}
	unit := uint64(stat.Bsize)
	return driver.Space{Capacity: int64(stat.Blocks * unit), Used: int64((stat.Blocks - stat.Bavail) * unit)}
}
