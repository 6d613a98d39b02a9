// Package compare checks an application that uses a recipe against the same application without Holdfast.
package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
)

// A Side says where middleware is installed, relative to Holdfast's.
type Side string

// The sides.
const (
	Absent  Side = "absent"
	Outside Side = "outside"
	Inside  Side = "inside"
)

// Config describes an application. It installs all middleware globally, with compression before recovery if they are on
// the same side, and takes the user from the header X-User.
//
// Each of its routes calls Work with the request's context, and then does what its path says:
//
//	/success     201 with JSON and a Location; also for GET
//	/no-content  204
//	/ok          200 without a body
//	/silent      nothing
//	/redirect    303
//	/aborted     402 without a body, from middleware that skips the handler
//	/error       reports an error in the framework's manner, which the application answers with 402
//	/failure     502
//	/panic       panics
//	/late-panic  does what /success does, and then panics
type Config struct {
	Runner         *once.Runner // nil for the application without Holdfast
	Recovery, Gzip Side
	Work           func(context.Context)
}

// An App builds an application.
type App func(Config) http.Handler

// A service is a running application.
type service struct {
	t    *testing.T
	url  string
	runs atomic.Int32
}

func newRunner(t *testing.T) *once.Runner {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	return &once.Runner{Locks: storetest.NewClient(t, holdfasttest.New(), nil)}
}

func serve(t *testing.T, handler http.Handler) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

// start starts an application, and counts the calls to its Work, which may be nil.
func start(t *testing.T, app App, config Config) *service {
	s := &service{t: t}
	work := config.Work
	config.Work = func(ctx context.Context) {
		s.runs.Add(1)
		if work != nil {
			work(ctx)
		}
	}
	s.url = serve(t, app(config))
	return s
}

type response struct {
	status   int
	content  string // the headers and the decompressed body
	replayed bool
}

func (s *service) send(method, path, user, key string) response {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, s.url+path, strings.NewReader("amount=5"))
	storetest.Must(s.t, err)
	request.Header.Set("X-User", user)
	request.Header.Set("Idempotency-Key", key)
	reply, err := http.DefaultTransport.RoundTrip(request) // which asks for gzip, and follows no redirect
	storetest.Must(s.t, err)
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	storetest.Must(s.t, err)

	replayed := reply.Header.Get("Idempotent-Replayed") == "true"
	// A wrong Content-Encoding shows in the body. If that is empty, Gin's gzip removes its headers only sometimes.
	for _, name := range []string{"Content-Encoding", "Content-Length", "Date", "Idempotent-Replayed", "Vary"} {
		reply.Header.Del(name)
	}
	return response{reply.StatusCode, fmt.Sprintf("%v %q", reply.Header, body), replayed}
}

func (s *service) post(path string) response {
	s.t.Helper()
	return s.send("POST", path, "ann", "k")
}

func (s *service) want(what string, got, want response, runs int) {
	s.t.Helper()
	if got != want || int(s.runs.Load()) != runs {
		s.t.Errorf("%s after %d runs:\n\t%+v\nwant after %d:\n\t%+v", what, s.runs.Load(), got, runs, want)
	}
}

// Recipe runs every comparison, with recovery and compression on either side.
func Recipe(t *testing.T, app App) {
	for _, recovery := range []Side{Outside, Inside} {
		for _, gzip := range []Side{Absent, Outside, Inside} {
			t.Run(fmt.Sprintf("recovery %s, gzip %s", recovery, gzip), func(t *testing.T) {
				config := Config{Recovery: recovery, Gzip: gzip}
				retries(t, app, config)
				t.Run("duplicate in flight", func(t *testing.T) { duplicateInFlight(t, app, config) })
				t.Run("two users", func(t *testing.T) { twoUsers(t, app, config) })
			})
		}
	}
	t.Run("panic after a response", func(t *testing.T) { latePanic(t, app) })
	t.Run("silent handler", func(t *testing.T) { Unrecorded(t, app, "/silent") })
	t.Run("canceled handler", func(t *testing.T) { canceled(t, app) })
}

// canceled checks a handler that loses its lock, and returns without having done its work or written anything.
func canceled(t *testing.T, app App) {
	store := holdfasttest.New()
	locks := storetest.NewClient(t, store, &holdfast.Options{TTL: 3 * time.Second}) // the next renewal finds the loss
	s := start(t, app, Config{
		Runner: &once.Runner{Locks: locks}, Recovery: Outside, Gzip: Absent,
		Work: func(ctx context.Context) {
			store.Lose(holdfast.FromContext(ctx).Name())
			<-ctx.Done()
		},
	})
	for runs := 1; runs <= 2; runs++ {
		got := s.post("/silent")
		s.want("response", got, response{status: http.StatusServiceUnavailable, content: got.content}, runs)
	}
}

// latePanic checks the one intended difference: the response is still in the buffer, so a 500 replaces it.
func latePanic(t *testing.T, app App) {
	config := Config{Recovery: Outside, Gzip: Absent}
	want := start(t, app, config).post("/panic")
	config.Runner = newRunner(t)
	s := start(t, app, config)
	s.want("first response", s.post("/late-panic"), want, 1)
	s.want("retry", s.post("/late-panic"), want, 2)
}

// retries sends each request twice. Both responses must be the one that the application gives without Holdfast.
func retries(t *testing.T, app App, config Config) {
	for _, c := range []struct {
		method, path string
		status       int
		replayed     bool
	}{
		{"POST", "/success", 201, true},
		{"POST", "/no-content", 204, true},
		{"POST", "/ok", 200, true},
		{"POST", "/redirect", 303, true},
		{"POST", "/aborted", 402, true},
		{"POST", "/error", 402, true},
		{"POST", "/failure", 502, false},
		{"POST", "/panic", 500, false},
		{"POST", "/unknown", 404, true},
		{"GET", "/success", 201, false},
		{"GET", "/unknown", 404, false},
	} {
		if c.path == "/unknown" && config.Gzip != Absent {
			continue // Gin's gzip drops the text of Gin's own 404
		}
		t.Run(c.method+" "+c.path, func(t *testing.T) {
			config.Runner = nil
			plainConfig := config
			if c.path == "/panic" && config.Recovery == Outside && config.Gzip == Inside {
				plainConfig.Gzip = Absent // without Holdfast's buffer, Gin's gzip sends a 200 as the panic passes through it
			}
			plain := start(t, app, plainConfig)
			want := plain.send(c.method, c.path, "ann", "k")
			if want.status != c.status {
				t.Fatalf("without Holdfast, the status is %d, want %d", want.status, c.status)
			}
			runs := int(plain.runs.Load())

			config.Runner = newRunner(t)
			s := start(t, app, config)
			s.want("first response", s.send(c.method, c.path, "ann", "k"), want, runs)
			want.replayed = c.replayed
			if !c.replayed {
				runs *= 2
			}
			retry := s.send(c.method, c.path, "ann", "k")
			if c.path == "/unknown" && c.replayed {
				want.content = retry.content // Gin adds the text of its 404 after all middleware, so that is not stored
			}
			s.want("retry", retry, want, runs)
		})
	}
}

func duplicateInFlight(t *testing.T, app App, config Config) {
	want := start(t, app, config).post("/success")
	var s *service
	config.Runner = newRunner(t)
	config.Work = func(context.Context) {
		if s.runs.Load() > 1 {
			return // the duplicate has run, which the count reveals
		}
		if duplicate := s.post("/success"); duplicate.status != http.StatusConflict {
			t.Errorf("the duplicate got %+v, want 409", duplicate)
		}
	}
	s = start(t, app, config)
	s.want("first response", s.post("/success"), want, 1)
}

func twoUsers(t *testing.T, app App, config Config) {
	want := start(t, app, config).post("/success")
	providerKeys := make(chan string, 10)
	config.Runner = newRunner(t)
	config.Work = func(ctx context.Context) { providerKeys <- once.ProviderKey(ctx) }
	s := start(t, app, config)
	s.want("ann's response", s.send("POST", "/success", "ann", "k"), want, 1)
	s.want("bob's response", s.send("POST", "/success", "bob", "k"), want, 2)
	if t.Failed() {
		return
	}
	if ann, bob := <-providerKeys, <-providerKeys; ann == bob {
		t.Errorf("both users have the provider key %q", ann)
	}
}

// Unrecorded checks a request that the application answers only after Holdfast's middleware has returned. The first
// response must be unchanged, and the retry must get 500.
func Unrecorded(t *testing.T, app App, path string) {
	for _, gzip := range []Side{Absent, Outside} {
		config := Config{Recovery: Outside, Gzip: gzip}
		want := start(t, app, config).post(path)
		config.Runner = newRunner(t)
		s := start(t, app, config)
		s.want("first response", s.post(path), want, 1)
		if retry := s.post(path); retry.status != http.StatusInternalServerError {
			t.Errorf("the retry of %s got %+v, want 500", path, retry)
		}
	}
}

// FirstResponse checks only that the first response to a request is unchanged.
func FirstResponse(t *testing.T, app App, path string) {
	config := Config{Recovery: Outside, Gzip: Absent}
	want := start(t, app, config).post(path)
	config.Runner = newRunner(t)
	s := start(t, app, config)
	s.want("first response", s.post(path), want, 1)
}

// Charge is the type of the function that the recipes' route calls.
type Charge = func(ctx context.Context, providerKey string) (paid bool, err error)

// Payments checks the route that a recipe shows. The application takes the user from the header X-User.
func Payments(t *testing.T, app func(*once.Runner, Charge) http.Handler) {
	for _, c := range []struct {
		paid         bool
		err          error
		status, runs int
	}{
		{paid: true, status: 201, runs: 1},
		{paid: false, status: 402, runs: 1},
		{err: errors.New("the provider is down"), status: 500, runs: 2},
	} {
		s := &service{t: t}
		s.url = serve(t, app(newRunner(t), func(_ context.Context, providerKey string) (bool, error) {
			s.runs.Add(1)
			if providerKey == "" {
				t.Error("the provider key is empty")
			}
			return c.paid, c.err
		}))
		first := s.post("/payments")
		want := response{status: c.status, content: first.content}
		s.want("first response", first, want, 1)
		want.replayed = c.runs == 1
		s.want("retry", s.post("/payments"), want, c.runs)
	}
}
