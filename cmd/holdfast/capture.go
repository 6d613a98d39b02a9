package main

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// An outputCapture forwards everything written to a file descriptor and keeps the first limit bytes.
type outputCapture struct {
	fd       int
	original *os.File // what fd referred to before
	limit    int
	done     chan struct{} // closed when the fields below are final

	data       []byte
	truncated  bool
	forwardErr error
}

// captureOutput redirects fd into a pipe, which child processes inherit, until stop is called.
func captureOutput(fd, limit int) (*outputCapture, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer w.Close() //nolint:errcheck // fd keeps the pipe open
	original, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 3)
	if err == nil {
		err = unix.Dup2(int(w.Fd()), fd)
	}
	if err != nil {
		_ = r.Close()
		return nil, err
	}
	c := &outputCapture{fd: fd, original: os.NewFile(uintptr(original), "output"), limit: limit, done: make(chan struct{})}
	go func() {
		defer close(c.done)
		_, _ = io.Copy(c, r)
		_ = r.Close()
	}()
	return c, nil
}

// Write never fails. Other callers depend on the stored output, so losing this caller's reader must neither abort the
// command nor truncate the capture.
func (c *outputCapture) Write(p []byte) (int, error) {
	n := min(len(p), c.limit-len(c.data))
	c.data = append(c.data, p[:n]...)
	c.truncated = c.truncated || n < len(p)
	if c.forwardErr == nil {
		_, c.forwardErr = c.original.Write(p)
	}
	return len(p), nil
}

// stop restores the file descriptor and waits for the pipe to drain. It returns any error from forwarding the output,
// except that a reader is allowed to exit early.
func (c *outputCapture) stop() error {
	_ = unix.Dup2(int(c.original.Fd()), c.fd)
	<-c.done
	_ = c.original.Close()
	if errors.Is(c.forwardErr, unix.EPIPE) {
		return nil
	}
	return c.forwardErr
}
