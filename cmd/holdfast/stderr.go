package main

import (
	"os"
	"sync/atomic"
	"time"
)

const (
	maxQueuedWrites = 256
	flushTimeout    = 500 * time.Millisecond
)

// An asyncWriter writes from a separate goroutine, so that a full pipe or a stopped terminal cannot keep holdfast from
// starting a command or releasing a lock. It is safe for concurrent use.
type asyncWriter struct {
	file      *os.File
	queue     chan func()
	hasErrors atomic.Bool // close must not discard the queue
}

func newAsyncWriter(file *os.File) *asyncWriter {
	w := &asyncWriter{file: file, queue: make(chan func(), maxQueuedWrites)}
	go func() {
		for write := range w.queue {
			write()
		}
	}()
	return w
}

// writeInfo queues text, or drops it if the queue is half full. That leaves room for errors.
func (w *asyncWriter) writeInfo(text string) {
	if len(w.queue) < maxQueuedWrites/2 {
		w.enqueue(text)
	}
}

// writeError queues text that must be written before the process exits.
func (w *asyncWriter) writeError(text string) {
	w.hasErrors.Store(true)
	w.enqueue(text)
}

func (w *asyncWriter) enqueue(text string) {
	select {
	case w.queue <- func() { _, _ = w.file.WriteString(text) }:
	default:
	}
}

// flush waits up to flushTimeout for the queued text to be written.
func (w *asyncWriter) flush() { w.drain(time.After(flushTimeout)) }

// close is like flush, but has no timeout if an error has been queued.
func (w *asyncWriter) close() {
	if w.hasErrors.Load() {
		w.drain(nil)
	} else {
		w.flush()
	}
}

func (w *asyncWriter) drain(timeout <-chan time.Time) {
	done := make(chan struct{})
	select {
	case w.queue <- func() { close(done) }:
	case <-timeout:
		return
	}
	select {
	case <-done:
	case <-timeout:
	}
}
