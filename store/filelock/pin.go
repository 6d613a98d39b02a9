package filelock

import (
	"os"
	"sync"

	"github.com/holdfast-go/holdfast/driver"
)

// A pin is the State of a hold that was not acquired as a detached one. It has the open file that locks the hold's
// pinRange.
type pin struct {
	mu        sync.Mutex
	file      *file // nil once the hold is released or detached
	inherited bool  // child processes may share the file
}

// Files returns the open files for Lease.Files.
func (p *pin) Files() []*os.File {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file == nil {
		return nil
	}
	p.inherited = true
	return p.file.inheritable()
}

// newPin takes over f, until takePin or Close is called.
func (s *store) newPin(f *file) *pin {
	p := &pin{file: f}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pins[p] = struct{}{}
	return p
}

// takePin makes the caller responsible for the file of p. The file is nil if p is nil, or has been taken before.
func (s *store) takePin(p *pin) (f *file, inherited bool) {
	if p == nil {
		return nil, false
	}
	s.mu.Lock()
	delete(s.pins, p)
	s.mu.Unlock()

	p.mu.Lock()
	defer p.mu.Unlock()
	f, p.file = p.file, nil
	return f, p.inherited
}

// closePin ends this process's share in a pin.
func (s *store) closePin(p *pin) {
	f, inherited := s.takePin(p)
	if f == nil {
		return
	}
	if !inherited { // unlocking would take the pin from child processes too
		f.unpin()
	}
	_ = f.Close()
}

// pinOf returns the hold's pin, or nil.
func pinOf(h *driver.Hold) *pin {
	p, _ := h.State.(*pin)
	return p
}

// borrow calls use with the pin's file, and reports whether it could. An inherited file must not lock the mutex, which
// the child processes would keep if this process were killed.
func (p *pin) borrow(use func(*file)) bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.file == nil || p.inherited {
		return false
	}
	use(p.file)
	return true
}
