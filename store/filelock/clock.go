package filelock

import (
	"hash/fnv"
	"sync"
	"time"
)

// A moment is a reading of the host's clocks, which means the same in every process.
type moment struct {
	boot   uint64        // identifies the start from which uptime counts; 0 if unknown
	uptime time.Duration // includes any suspend
	wall   time.Duration // since 1970
}

var bootID = sync.OnceValue(func() uint64 {
	name := bootName()
	if name == "" {
		return 0
	}
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(name))
	return hash.Sum64()
})

func now() moment {
	return moment{boot: bootID(), uptime: uptime(), wall: time.Duration(preciseNow().UnixNano())}
}

// sub returns the time from earlier to m. Only across a reboot does it depend on the wall clock, which can be set, and
// only then can it be negative.
func (m moment) sub(earlier moment) time.Duration {
	if m.boot != 0 && m.boot == earlier.boot {
		return m.uptime - earlier.uptime
	}
	return m.wall - earlier.wall
}
