//go:build integration

package helper_test

import (
	"encoding/json"
	"io"
	"maps"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/wire"
)

var must = storetest.Must

// fields are the members of a message to the helper.
type fields map[string]any

// An event is a message from the helper.
type event struct {
	Event string `json:"event"`
	ID    int64  `json:"id"`
	Error struct {
		Kind    string `json:"kind"` // empty if the call has succeeded
		Message string `json:"message"`
	} `json:"error"`

	Token    uint64                  `json:"token,string"`
	Replayed bool                    `json:"replayed"`
	Result   json.RawMessage         `json:"result"`
	Handle   string                  `json:"handle"`
	Holders  []wire.Contender        `json:"holders"`
	Locks    []wire.Lock             `json:"locks"`
	Jobs     []struct{ Name string } `json:"jobs"`
	More     bool                    `json:"more"`
	Removed  int                     `json:"removed"`
	MinTTL   wire.Millis             `json:"min_ttl_ms"`
	Message  string                  `json:"message"`
}

// An app plays an application with its own helper process. See docs/development/helper-protocol.md.
type app struct {
	*testing.T
	settings fields // of "open"
	helper   *exec.Cmd
	input    io.WriteCloser
	started  time.Time
	lastID   int64

	outputEnded chan struct{}

	mu     sync.Mutex
	events map[int64]chan event // by ID; warnings have none
}

// startApp starts a helper, and opens client 1 with the given settings.
func startApp(t *testing.T, settings fields) *app {
	t.Helper()
	a := &app{T: t, settings: settings, started: time.Now(), outputEnded: make(chan struct{})}
	a.events = map[int64]chan event{}
	a.helper = exec.Command(cli, "--stdio")
	a.helper.Stderr = t.Output()
	var err error
	a.input, err = a.helper.StdinPipe()
	must(t, err)
	output, err := a.helper.StdoutPipe()
	must(t, err)
	must(t, a.helper.Start())
	t.Cleanup(a.crash)
	go a.read(output)
	go func() {
		for range time.Tick(500 * time.Millisecond) {
			if a.write("ping") != nil {
				return
			}
		}
	}()
	a.open(1)
	return a
}

func (a *app) read(output io.Reader) {
	defer close(a.outputEnded)
	for decoder := json.NewDecoder(output); ; {
		var e event
		if decoder.Decode(&e) != nil {
			return
		}
		if e.Event != "ping" && e.Event != "extended" {
			a.eventsOf(e.ID) <- e
		}
	}
}

func (a *app) eventsOf(id int64) chan event {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.events[id] == nil {
		a.events[id] = make(chan event, 100)
	}
	return a.events[id]
}

// write sends a message. Later arguments override earlier ones.
func (a *app) write(op string, args ...fields) error {
	message := fields{"op": op, "client": 1, "now_ms": time.Since(a.started).Milliseconds()}
	for _, arg := range args {
		maps.Copy(message, arg)
	}
	return json.NewEncoder(a.input).Encode(message)
}

// open opens a client object, and returns its field for a call.
func (a *app) open(number int) fields {
	client := fields{"client": number}
	must(a, a.write("open", client, fields{"protocol": 1}, a.settings))
	return client
}

// call starts a call, and returns its ID.
func (a *app) call(op, name string, args ...fields) int64 {
	a.lastID += 10 // which leaves room for a set
	must(a, a.write(op, append([]fields{{"id": a.lastID, "name": name}}, args...)...))
	return a.lastID
}

// expect waits for a call's next message, which must be the given one and have the given kind of error.
func (a *app) expect(id int64, want, kind string) event {
	a.Helper()
	select {
	case e := <-a.eventsOf(id):
		if e.Event != want || e.Error.Kind != kind {
			a.Fatalf("got %+v, want %q with the error %q", e, want, kind)
		}
		return e
	case <-time.After(testserver.WaitTimeout):
		a.Fatalf("call %d: got no %q", id, want)
		return event{}
	}
}

// hold makes a call, and waits for its grant.
func (a *app) hold(op, name string, args ...fields) event {
	a.Helper()
	return a.expect(a.call(op, name, args...), "granted", "")
}

// end ends the work of a grant, and waits for its "done".
func (a *app) end(grant event, args ...fields) {
	a.Helper()
	must(a, a.write("end", append(args, fields{"id": grant.ID})...))
	a.expect(grant.ID, "done", "")
}

// succeed makes a call that must end without a grant and without an error.
func (a *app) succeed(op, name string, args ...fields) event {
	a.Helper()
	return a.fail("", op, name, args...)
}

// fail makes a call that must end with the given kind of error, and without a grant.
func (a *app) fail(kind, op, name string, args ...fields) event {
	a.Helper()
	return a.expect(a.call(op, name, args...), "done", kind)
}

// exit ends the application normally, and waits for its helper.
func (a *app) exit() {
	a.Helper()
	must(a, a.input.Close())
	<-a.outputEnded // Wait would discard the rest
	must(a, a.helper.Wait())
}

// crash ends the application together with its helper, as the loss of their host would.
func (a *app) crash() {
	_ = a.helper.Process.Kill() // it may have exited
	_ = a.helper.Wait()
}
