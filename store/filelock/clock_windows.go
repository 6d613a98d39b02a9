package filelock

import (
	"sync"
	"syscall"
	"time"
	"unsafe"
)

var (
	getPreciseTime = kernel32.NewProc("GetSystemTimePreciseAsFileTime")
	queryCounter   = kernel32.NewProc("QueryPerformanceCounter")
	queryFrequency = kernel32.NewProc("QueryPerformanceFrequency")
)

// bootName returns the counter that Windows increments at every boot, or "" if the registry lacks it.
func bootName() string {
	path, _ := syscall.UTF16PtrFromString(
		`SYSTEM\CurrentControlSet\Control\Session Manager\Memory Management\PrefetchParameters`)
	var key syscall.Handle
	if syscall.RegOpenKeyEx(syscall.HKEY_LOCAL_MACHINE, path, 0, syscall.KEY_QUERY_VALUE, &key) != nil {
		return ""
	}
	defer syscall.RegCloseKey(key) //nolint:errcheck // only read
	name, _ := syscall.UTF16PtrFromString("BootId")
	var value [4]byte
	size := uint32(len(value))
	if syscall.RegQueryValueEx(key, name, nil, nil, &value[0], &size) != nil {
		return ""
	}
	return string(value[:])
}

var ticksPerSecond = sync.OnceValue(func() (ticks int64) {
	_, _, _ = queryFrequency.Call(uintptr(unsafe.Pointer(&ticks)))
	return ticks
})

// uptime reads the performance counter, which all processes share, and which counts sleep and hibernation.
func uptime() time.Duration {
	var ticks int64
	_, _, _ = queryCounter.Call(uintptr(unsafe.Pointer(&ticks)))
	rate := ticksPerSecond()
	return time.Duration(ticks/rate)*time.Second + time.Duration(ticks%rate*int64(time.Second)/rate)
}

// preciseNow reads the wall clock to within a microsecond. time.Now advances in steps of up to 16 ms, so a lock file
// that is removed and created again could repeat a token.
func preciseNow() time.Time {
	var now syscall.Filetime
	_, _, _ = getPreciseTime.Call(uintptr(unsafe.Pointer(&now)))
	return time.Unix(0, now.Nanoseconds())
}
