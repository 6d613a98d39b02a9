package helper

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/once"
)

const ttl = driver.DefaultTTL

var must = storetest.Must

type fields map[string]any

var defaultSettings = fields{"protocol": protocolVersion, "url": "redis://store", "label": "app"}

// An app plays the application. It talks to a helper through pipes in memory, in simulated time.
type app struct {
	*testing.T
	store   *holdfasttest.Store
	faults  *storetest.Fake        // what the helper sees of store
	results *storetest.FakeResults // likewise
	other   *holdfast.Client       // another process on the same store
	open    opener                 // set it before the first call

	input  *io.PipeWriter
	exited chan error
	start  time.Time
	frozen atomic.Bool // stops the heartbeat
	deaf   atomic.Bool // stops the reading
	lastID int64

	mu     sync.Mutex
	events map[int64]chan *event // by ID; log records and heartbeats have none
}

// run calls test in a bubble, with an application whose client has the given settings.
func run(t *testing.T, settings fields, test func(*app)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		a := &app{
			T: t, store: holdfasttest.New(), start: time.Now(),
			exited: make(chan error, 1), events: map[int64]chan *event{},
		}
		results, err := a.store.Results(t.Context())
		must(t, err)
		a.faults = storetest.KeepOpen(a.store)
		a.results = &storetest.FakeResults{ResultStore: results}
		a.other = storetest.NewClient(t, storetest.WithResults(storetest.KeepOpen(a.store), results), nil)
		a.open = func(context.Context, string, time.Duration) (holdfast.Store, error) {
			return storetest.WithResults(a.faults, a.results), nil
		}
		a.startHelper()
		a.send("open", defaultSettings, settings)
		defer time.Sleep(time.Hour) // lets the retries end that a real process would take with it
		defer a.exit()
		test(a)
	})
}

func (a *app) startHelper() {
	helperIn, input := io.Pipe()
	output, helperOut := io.Pipe()
	a.input = input
	open := func(ctx context.Context, url string, ttl time.Duration) (holdfast.Store, error) {
		return a.open(ctx, url, ttl)
	}
	running, stop := context.WithCancel(a.Context())
	go func() {
		defer stop()
		a.exited <- serve(helperIn, helperOut, open)
		close(a.exited)
		_ = helperIn.Close()
		_ = helperOut.Close()
	}()
	go a.read(output)
	go func() {
		for running.Err() == nil {
			if !a.frozen.Load() {
				a.send("ping")
			}
			select {
			case <-time.After(tick):
			case <-running.Done():
			}
		}
	}()
}

func (a *app) read(output io.Reader) {
	lines := bufio.NewReader(output)
	for {
		for a.deaf.Load() {
			time.Sleep(tick)
		}
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return
		}
		e := &event{}
		if err := json.Unmarshal(line, e); err != nil {
			a.Errorf("line %q: %v", line, err)
		}
		select {
		case a.eventsOf(e.ID) <- e:
		default: // more heartbeats than any test reads
		}
	}
}

func (a *app) eventsOf(id int64) chan *event {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.events[id] == nil {
		a.events[id] = make(chan *event, 200)
	}
	return a.events[id]
}

// now reads the application's clock, whose origin differs from the helper's.
func (a *app) now() wire.Millis { return 5_000_000 + wire.ToMillis(time.Since(a.start)) }

// left returns the time until the deadline in e.
func (a *app) left(e *event) time.Duration { return (e.Until - a.now()).Duration() }

func (a *app) line(op string, args ...fields) string {
	message := fields{"op": op, "client": 1, "now_ms": a.now()}
	for _, arg := range args {
		maps.Copy(message, arg)
	}
	line, _ := json.Marshal(message)
	return string(line) + "\n"
}

// write fails only after the helper has exited.
func (a *app) write(text string) { _, _ = io.WriteString(a.input, text) }

func (a *app) send(op string, args ...fields) { a.write(a.line(op, args...)) }

func (a *app) newID() int64 {
	a.lastID += 10 // which leaves room for a set
	return a.lastID
}

// openClient opens another client object, by default with the settings of the first, and returns its field for a call.
func (a *app) openClient(number int, settings ...fields) fields {
	client := fields{"client": number}
	a.send("open", append([]fields{client, defaultSettings}, settings...)...)
	return client
}

// call starts a call, and returns its ID.
func (a *app) call(op, name string, args ...fields) int64 {
	id := a.newID()
	a.send(op, append([]fields{{"id": id, "name": name}}, args...)...)
	return id
}

// hold makes a call, and waits for its grant.
func (a *app) hold(op, name string, args ...fields) int64 {
	a.Helper()
	id := a.call(op, name, args...)
	a.expect(id, "granted")
	return id
}

// end ends a call's work, and waits for its "done", which must have no error.
func (a *app) end(id int64, args ...fields) {
	a.Helper()
	a.send("end", append(args, fields{"id": id})...)
	a.succeed(id)
}

// expect waits for the call's next message, which must be the given one. It skips renewals unless they are expected.
func (a *app) expect(id int64, want string) *event {
	a.Helper()
	timeout := time.After(10 * time.Minute)
	for {
		select {
		case e := <-a.eventsOf(id):
			if e.Event == want {
				return e
			}
			if e.Event != "extended" && e.Event != "ping" {
				a.Fatalf("call %d: got %q with the error %+v, want %q", id, e.Event, e.Error, want)
			}
		case <-timeout:
			a.Fatalf("call %d: got no %q", id, want)
		}
	}
}

func (a *app) succeed(id int64) *event {
	a.Helper()
	done := a.expect(id, "done")
	if done.Error != nil {
		a.Fatalf("call %d failed: %+v", id, done.Error)
	}
	return done
}

// fail waits for a call to fail. want is the kind of the error, followed by a slash and the code if it has one.
func (a *app) fail(id int64, want, text string) *failure {
	a.Helper()
	f := a.expect(id, "done").Error
	if f == nil || strings.TrimSuffix(f.Kind+"/"+f.Code, "/") != want || !strings.Contains(f.Message, text) {
		a.Fatalf("call %d: error = %+v, want %s with %q", id, f, want, text)
	}
	return f
}

// pending takes the messages that have arrived for a call.
func (a *app) pending(id int64) (events []*event) {
	synctest.Wait()
	for len(a.eventsOf(id)) > 0 {
		events = append(events, <-a.eventsOf(id))
	}
	return events
}

func (a *app) expectNothing(id int64) {
	a.Helper()
	for _, e := range a.pending(id) {
		if e.Event != "extended" {
			a.Fatalf("call %d: got %q with the error %+v, want nothing", id, e.Event, e.Error)
		}
	}
}

func (a *app) expectLock(name string, holders, waiters int) {
	a.Helper()
	synctest.Wait()
	lock, err := a.other.Inspect(a.Context(), name)
	must(a, err)
	if len(lock.Holders) != holders || len(lock.Waiters) != waiters {
		a.Fatalf("lock = %+v, want %d holders and %d waiters", lock, holders, waiters)
	}
}

// holdElsewhere takes a lock in another process.
func (a *app) holdElsewhere(name string) *holdfast.Lease {
	a.Helper()
	lease, err := a.other.TryAcquire(a.Context(), name, holdfast.Label("other"))
	must(a, err)
	return lease
}

// runs returns the records of "once".
func (a *app) runs() (runs []once.Run) {
	a.Helper()
	for run, err := range once.Runs(a.Context(), a.results.ResultStore) {
		must(a, err)
		runs = append(runs, run)
	}
	return runs
}

// stall sends nothing for the given time.
func (a *app) stall(d time.Duration) {
	a.frozen.Store(true)
	time.Sleep(d)
	a.wake()
}

func (a *app) wake() {
	a.frozen.Store(false)
	a.send("ping")
}

// exit closes the helper's input, and waits for it to exit.
func (a *app) exit() {
	a.Helper()
	a.frozen.Store(true)
	must(a, a.input.Close())
	must(a, <-a.exited)
}

// takes checks that f takes the given time, or at most a tick more.
func (a *app) takes(want time.Duration, f func()) {
	a.Helper()
	start := time.Now()
	f()
	if took := time.Since(start); took < want || took > want+tick {
		a.Errorf("took %v, want %v", took, want)
	}
}
