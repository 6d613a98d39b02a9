package filelock

import "sync"

// maxKernelWaits limits the threads that are blocked in the kernel. Further waiters poll.
const maxKernelWaits = 1000

// An alarm rings when one of some entries may have left its queue: because its pin has been unlocked, or because this
// process has released it. The latter serves a daemon, whose holds have no pin. The zero value is ready for use.
type alarm struct {
	rung chan struct{}
	keys []entryKey
}

type entryKey struct {
	path  string
	token uint64
}

// The alarms belong to the process and not to a store. A wait in the kernel cannot be canceled, so it continues after
// its alarms have been cleared, and serves the next ones for the same entry.
var (
	alarmsMu    sync.Mutex
	alarms      = map[entryKey]map[*alarm]struct{}{}
	kernelWaits = map[entryKey]bool{}
)

// set adds an entry to the alarm, and reports whether a thread is waiting for the entry's pin.
func (a *alarm) set(path string, token uint64, isPinned bool) (inKernel bool) {
	key := entryKey{path, token}
	alarmsMu.Lock()
	defer alarmsMu.Unlock()
	if a.rung == nil {
		a.rung = make(chan struct{}, 1)
	}
	if alarms[key] == nil {
		alarms[key] = map[*alarm]struct{}{}
	}
	alarms[key][a] = struct{}{}
	a.keys = append(a.keys, key)
	if isPinned && !kernelWaits[key] && len(kernelWaits) < maxKernelWaits {
		kernelWaits[key] = true
		go awaitPin(key)
	}
	return kernelWaits[key]
}

// clear removes all entries from the alarm, and silences it.
func (a *alarm) clear() {
	alarmsMu.Lock()
	defer alarmsMu.Unlock()
	for _, key := range a.keys {
		delete(alarms[key], a)
		if len(alarms[key]) == 0 {
			delete(alarms, key)
		}
	}
	a.keys = a.keys[:0]
	select {
	case <-a.rung:
	default:
	}
}

// awaitPin rings an entry's alarms once its pin is free. After an error it leaves the waiters to their polling, because
// they would only start another wait that fails.
func awaitPin(key entryKey) {
	isFree := false
	if f, err := openFile(key.path, nil); err == nil {
		for !isFree && err == nil {
			isFree, err = f.lock(waitShared, pinRange(key.token))
		}
		f.unlock(pinRange(key.token))
		_ = f.Close()
	}
	alarmsMu.Lock()
	defer alarmsMu.Unlock()
	delete(kernelWaits, key)
	if isFree {
		ring(key)
	}
}

// wakeWaiters rings the alarms of the given entries of a lock file.
func wakeWaiters(path string, tokens []uint64) {
	if len(tokens) == 0 {
		return
	}
	alarmsMu.Lock()
	defer alarmsMu.Unlock()
	for _, token := range tokens {
		ring(entryKey{path, token})
	}
}

// ring requires alarmsMu.
func ring(key entryKey) {
	for a := range alarms[key] {
		select {
		case a.rung <- struct{}{}:
		default:
		}
	}
}
