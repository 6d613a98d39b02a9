package helper

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/holdfast-go/holdfast/internal/eventlog"
)

// bufferSize is the capacity of a pipe on Linux.
const bufferSize = 64 << 10

// An output writes events in the background, so that an application that has stopped reading blocks nothing. Its queue
// stops growing too, because grants and renewals soon end for such an application.
type output struct {
	wake   chan struct{}
	closed chan struct{}

	mu       sync.Mutex
	queue    []*event
	listings []*event // their lines can be long, so the queue goes before each of them
	closing  bool
}

func newOutput(w io.Writer) *output {
	o := &output{wake: make(chan struct{}, 1), closed: make(chan struct{})}
	go o.run(bufio.NewWriterSize(w, bufferSize))
	return o
}

func (o *output) send(e *event) {
	o.mu.Lock()
	if len(e.Locks)+len(e.Jobs) > 0 {
		o.listings = append(o.listings, e)
	} else {
		o.queue = append(o.queue, e)
	}
	o.mu.Unlock()
	o.wakeWriter()
}

// close blocks until the events have been written.
func (o *output) close() {
	o.mu.Lock()
	o.closing = true
	o.mu.Unlock()
	o.wakeWriter()
	<-o.closed
}

func (o *output) wakeWriter() {
	select {
	case o.wake <- struct{}{}:
	default:
	}
}

// run ignores a failed write. That happens only if the application has gone, which also ends the input.
func (o *output) run(w *bufio.Writer) {
	defer close(o.closed)
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	for closing := false; !closing; {
		<-o.wake
		runtime.Gosched() // lets the other calls that are ready share the write
		o.mu.Lock()
		events := o.queue
		o.queue = nil
		if len(o.listings) > 0 {
			events = append(events, o.listings[0])
			o.listings = slices.Delete(o.listings, 0, 1)
			o.wakeWriter()
		}
		closing = o.closing && len(o.listings) == 0
		o.mu.Unlock()
		for _, e := range events {
			_ = encoder.Encode(e)
		}
		_ = w.Flush()
	}
}

// A logHandler passes a client's warnings to the application. Go's client uses neither groups nor preset attributes.
type logHandler struct {
	out    *output
	client *atomic.Int64 // the number of the client object that gets them
}

func (*logHandler) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (h *logHandler) Handle(_ context.Context, r slog.Record) error {
	if eventlog.IsEntry(&r) {
		return nil // the application reports what happens to its leases
	}
	message := r.Message
	r.Attrs(func(a slog.Attr) bool {
		message += " " + a.String()
		return true
	})
	h.out.send(&event{Event: "log", Client: h.client.Load(), Message: message})
	return nil
}

func (h *logHandler) WithAttrs([]slog.Attr) slog.Handler { return h }

func (h *logHandler) WithGroup(string) slog.Handler { return h }
