package fence

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Header is the request header that carries the fencing token, as a decimal number.
const Header = "Fencing-Token"

// staleWriteTimeout is how long a superseded request may spend sending its response.
const staleWriteTimeout = 3 * time.Second

// Handler returns a handler that rejects stale requests for resources served by this process alone. The name function
// returns the name of the lock that protects a request's resource, such as "items/7".
//
// The status is 412 if a larger token has been seen for that name, 428 if the [Header] is missing, and 400 if it is
// malformed. GET, HEAD and OPTIONS requests need no token. Authenticate requests first: a forged token can lock out
// every real holder.
//
// A request with a larger token waits until next has returned for all older requests, so they cannot write after it.
// To keep a stalled client from blocking its successor, reading an older request's body then fails with [ErrStale],
// and its response times out after 3 seconds if the ResponseWriter supports deadlines.
//
// Tokens are kept in memory, a few hundred bytes per name, until the process exits. If several processes serve the
// resource or the protection must survive a restart, call [Check] in next instead.
func Handler(next http.Handler, name func(*http.Request) string) http.Handler {
	var guards sync.Map // from lock name to *guard
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodOptions {
			next.ServeHTTP(w, r)
			return
		}
		header := r.Header.Get(Header)
		token, err := strconv.ParseUint(header, 10, 64)
		switch {
		case header == "":
			http.Error(w, "missing "+Header+" header", http.StatusPreconditionRequired)
			return
		case err != nil || token == 0:
			http.Error(w, "invalid "+Header+" header: must be a positive integer", http.StatusBadRequest)
			return
		}

		lock := strings.Clone(name(r)) // the map keeps it
		value, _ := guards.LoadOrStore(lock, &guard{active: map[*request]struct{}{}})
		g, _ := value.(*guard)
		req := &request{
			token: token, body: r.Body, controller: http.NewResponseController(w),
			superseded: make(chan struct{}), done: make(chan struct{}),
		}
		defer g.leave(req)
		if !g.enter(r.Context(), req) {
			if req.isSuperseded() {
				http.Error(w, ErrStale.Error(), http.StatusPreconditionFailed)
			} else {
				http.Error(w, "the previous holder's request is still running", http.StatusServiceUnavailable)
			}
			return
		}
		if r.Body != nil && r.Body != http.NoBody {
			// The server inspects the original body when it writes the response, so replace it only in a copy.
			original := r
			r = r.WithContext(r.Context())
			r.Body = io.NopCloser(req)
			defer func() { original.MultipartForm = r.MultipartForm }() // lets the server remove temporary files
		}
		next.ServeHTTP(w, r)
	})
}

// A guard orders the requests for one resource by token.
type guard struct {
	mu     sync.Mutex
	latest uint64
	active map[*request]struct{} // running or waiting
}

// enter waits for all requests with smaller tokens to leave. It returns false if req is superseded or ctx is done.
//
// It does not cancel their contexts, because a handler could then return while its write is still in flight.
func (g *guard) enter(ctx context.Context, req *request) bool {
	var older []*request
	g.mu.Lock()
	g.latest = max(g.latest, req.token)
	g.active[req] = struct{}{}
	for other := range g.active {
		if other.token < g.latest && !other.isSuperseded() {
			close(other.superseded)
			_ = other.controller.SetWriteDeadline(time.Now().Add(staleWriteTimeout))
		}
		if other.token < req.token {
			older = append(older, other)
		}
	}
	g.mu.Unlock()

	for _, other := range older {
		select {
		case <-other.done:
		case <-req.superseded:
		case <-ctx.Done():
			return false
		}
	}
	return !req.isSuperseded()
}

func (g *guard) leave(req *request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.active, req)
	close(req.done)
}

// A request is an HTTP request that carries a token.
type request struct {
	token      uint64
	body       io.Reader
	buffer     []byte
	controller *http.ResponseController
	superseded chan struct{} // closed when a larger token has been seen
	done       chan struct{} // closed when the handler has returned
}

func (r *request) isSuperseded() bool {
	select {
	case <-r.superseded:
		return true
	default:
		return false
	}
}

// Read reads the request body until the request is superseded. It reads in a separate goroutine because middleware
// often hides the connection's read deadline, which is the only other way to interrupt a read.
func (r *request) Read(p []byte) (int, error) {
	if r.isSuperseded() {
		return 0, ErrStale
	}
	if r.buffer == nil {
		r.buffer = make([]byte, 32<<10)
	}
	var n int
	result := make(chan error, 1)
	go func() {
		var err error
		n, err = r.body.Read(r.buffer[:min(len(p), len(r.buffer))])
		result <- err
	}()
	select {
	case err := <-result:
		return copy(p, r.buffer[:n]), err
	case <-r.superseded:
		_ = r.controller.SetReadDeadline(time.Now())
		return 0, ErrStale
	}
}
