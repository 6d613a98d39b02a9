package main

import (
	"io"
	"os"
)

// An outputCapture forwards everything written to a pipe and keeps the first limit bytes.
type outputCapture struct {
	pipe        *os.File // the end that the command writes to
	destination *os.File
	limit       int
	done        chan struct{} // closed when the fields below are final

	data       []byte
	truncated  bool
	forwardErr error
}

// captureOutput forwards a new pipe to destination until stop is called.
func captureOutput(destination *os.File, limit int) (*outputCapture, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	c := &outputCapture{pipe: w, destination: destination, limit: limit, done: make(chan struct{})}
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
		_, c.forwardErr = c.destination.Write(p)
	}
	return len(p), nil
}

// stop closes the pipe and waits for it to drain. It returns any error from forwarding the output,
// except that a reader is allowed to exit early.
func (c *outputCapture) stop() error {
	_ = c.pipe.Close()
	<-c.done
	if isBrokenPipe(c.forwardErr) {
		return nil
	}
	return c.forwardErr
}
