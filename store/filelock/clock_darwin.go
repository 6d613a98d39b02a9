package filelock

import (
	"encoding/binary"
	"syscall"
	"time"
)

// bootName identifies the clock that uptime reads. It is empty if a sandbox denies either query.
func bootName() string {
	id, _ := syscall.Sysctl("kern.bootsessionuuid")
	if bootTime().Unix() == 0 {
		return ""
	}
	return id
}

// uptime does not change when the wall clock is set, because the kernel moves the boot time by the same amount.
func uptime() time.Duration {
	for {
		boot, now := bootTime(), time.Now()
		if boot.Equal(bootTime()) {
			return now.Sub(boot)
		}
	}
}

func bootTime() time.Time {
	var timeval [16]byte
	value, _ := syscall.Sysctl("kern.boottime")
	copy(timeval[:], value) // Sysctl drops a trailing zero byte
	seconds, micros := binary.NativeEndian.Uint64(timeval[:]), binary.NativeEndian.Uint32(timeval[8:])
	return time.Unix(int64(seconds), int64(micros)*1000)
}

func preciseNow() time.Time { return time.Now() }
