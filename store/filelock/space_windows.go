package filelock

import (
	"syscall"
	"unsafe"

	"github.com/holdfast-go/holdfast/driver"
)

var getDiskFreeSpaceEx = kernel32.NewProc("GetDiskFreeSpaceExW")

// measureSpace returns the zero Space if the volume does not report its size. It honors the user's disk quota.
func measureSpace(dir string) driver.Space {
	path, err := syscall.UTF16PtrFromString(dir)
	if err != nil {
		return driver.Space{}
	}
	var available, total int64
	succeeded, _, _ := getDiskFreeSpaceEx.Call(
		uintptr(unsafe.Pointer(path)), uintptr(unsafe.Pointer(&available)), uintptr(unsafe.Pointer(&total)), 0)
	if succeeded == 0 {
		return driver.Space{}
	}
	return driver.Space{Capacity: total, Used: total - available}
}
