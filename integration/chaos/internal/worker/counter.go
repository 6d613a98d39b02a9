//go:build linux

package worker

import (
	"errors"
	"log"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"unsafe"
)

// counters are the resources that the locks protect: one integer per lock, in a file that every worker maps into
// memory. They reveal two holders without relying on the store or on the recorded timestamps.
type counters struct {
	dir    string
	mu     sync.Mutex
	byName map[string]*atomic.Uint64
}

// get returns the counter for a lock, creating it if necessary.
func (c *counters) get(name string) *atomic.Uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byName == nil {
		c.byName = map[string]*atomic.Uint64{}
	}
	if c.byName[name] == nil {
		counter, err := mapCounter(filepath.Join(c.dir, url.PathEscape(name)+".counter"))
		if err != nil {
			log.Panic(err)
		}
		c.byName[name] = counter
	}
	return c.byName[name]
}

func mapCounter(path string) (*atomic.Uint64, error) {
	const size = 8
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	memory, err := syscall.Mmap(int(f.Fd()), 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err := errors.Join(err, f.Truncate(size), f.Close()); err != nil {
		return nil, err
	}
	return (*atomic.Uint64)(unsafe.Pointer(&memory[0])), nil
}
