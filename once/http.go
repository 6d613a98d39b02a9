package once

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast"
)

// A Handler gives a request that is repeated with the same header Idempotency-Key the answer of the first one: status,
// headers and body. A replay has the header Idempotency-Replayed: true.
//
//	http.Handle("/payments/", &once.Handler{Runner: payments, Next: pay, User: userOf})
//
// It follows the IETF draft "The Idempotency-Key HTTP Header Field": 400 if a POST or PATCH has no key, 409 while the
// first request runs, 422 if the method, the URL or the body is another one. Furthermore, 413 says that the body is
// larger than [MaxSize], 500 that the first request was interrupted and may not run again, and 503 that the locks or
// results do not answer. These errors are JSON as in RFC 9457.
//
// The work goes on when its client has gone. An answer from status 500 on is not kept: a repeat runs again, or is
// refused with AtMostOnce. Of an answer whose body is larger than 6 MB only status and headers are kept, and a replay
// says so. Answers are sent when they are complete, so Next cannot stream.
type Handler struct {
	Runner *Runner
	Next   http.Handler

	// User tells who sends a request, by the login and not by what the request says: nobody gets another's answers. nil
	// is for a service with one user.
	User func(*http.Request) string

	// Optional lets any request without a key through.
	Optional bool
}

// maxBody leaves room for base64 and the headers.
const maxBody = 6_000_000

// answer is what is kept of an HTTP response. It is a [http.ResponseWriter].
type answer struct {
	Status int
	Head   http.Header
	Body   []byte
}

func (a *answer) Header() http.Header { return a.Head }

func (a *answer) WriteHeader(status int) {
	if a.Status == 0 && status >= http.StatusOK {
		a.Status = status
	}
}

func (a *answer) Write(data []byte) (int, error) {
	a.WriteHeader(http.StatusOK)
	a.Body = append(a.Body, data...)
	return len(data), nil
}

func (a *answer) send(w http.ResponseWriter) {
	maps.Copy(w.Header(), a.Head)
	w.WriteHeader(a.Status)
	_, _ = w.Write(a.Body) // the client may be gone
}

var errServer = errors.New("the answer is an error of the server")

// ServeHTTP implements [http.Handler].
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := strings.Trim(r.Header.Get("Idempotency-Key"), `"`) // the draft wants quotes, and many clients have none
	if key == "" && (h.Optional || r.Method != http.MethodPost && r.Method != http.MethodPatch) {
		h.Next.ServeHTTP(w, r)
		return
	} else if key == "" {
		refuse(w, http.StatusBadRequest, "the header Idempotency-Key is missing")
		return
	}
	if h.User != nil {
		key = url.PathEscape(h.User(r)) + "/" + key
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, MaxSize))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		refuse(w, http.StatusRequestEntityTooLarge, err.Error())
		return
	} else if err != nil {
		refuse(w, http.StatusBadRequest, "the body cannot be read: "+err.Error())
		return
	}
	first, kept, err := h.serve(w.Header(), r, key, body)
	switch {
	case errors.Is(err, holdfast.ErrLost): // the answer of the other run will be kept
		explain(w, holdfast.ErrHeld)
	case first != nil:
		first.send(w) // also if it could not be kept
	case err != nil:
		explain(w, err)
	default:
		w.Header().Set("Idempotency-Replayed", "true")
		kept.send(w)
	}
}

// serve gives the answer of this request, if it ran, or the one that was kept. The headers that are there already, by
// a handler around this one, are not kept unless Next changes them.
func (h *Handler) serve(head http.Header, r *http.Request, key string, body []byte) (first, kept *answer, err error) {
	payload := append([]byte(r.Method+" "+r.URL.RequestURI()+"\n"), body...)
	ctx := context.WithoutCancel(r.Context())
	kept, err = Do(ctx, h.Runner.WithPayload(payload), "http/"+key, func(ctx context.Context) (*answer, error) {
		a := &answer{Head: head.Clone()}
		r := r.WithContext(ctx)
		r.Body = io.NopCloser(bytes.NewReader(body))
		h.Next.ServeHTTP(a, r)
		a.WriteHeader(http.StatusOK)
		maps.DeleteFunc(a.Head, func(name string, values []string) bool { return slices.Equal(values, head[name]) })
		first = a
		if a.Status >= http.StatusInternalServerError {
			return nil, errServer
		}
		return a.shortened(), nil
	}, holdfast.Wait(0))
	return first, kept, err
}

// shortened gives what is kept.
func (a *answer) shortened() *answer {
	if len(a.Body) <= maxBody {
		return a
	}
	short := &answer{Status: a.Status, Head: a.Head.Clone(), Body: []byte("The answer was too large to keep.\n")}
	short.Head.Set("Content-Type", "text/plain; charset=utf-8")
	for _, name := range []string{"Content-Length", "Content-Encoding", "Etag"} {
		short.Head.Del(name)
	}
	return short
}

func explain(w http.ResponseWriter, err error) {
	switch {
	case errors.Is(err, holdfast.ErrHeld):
		w.Header().Set("Retry-After", "1")
		refuse(w, http.StatusConflict, "a request with this Idempotency-Key is running")
	case errors.Is(err, ErrMismatch):
		refuse(w, http.StatusUnprocessableEntity, "this Idempotency-Key was used for another request")
	case errors.Is(err, ErrInterrupted):
		refuse(w, http.StatusInternalServerError,
			"the first request with this Idempotency-Key was interrupted, and nobody knows how far it came")
	case errors.Is(err, ErrTooLarge): // by its headers
		refuse(w, http.StatusInternalServerError, ErrTooLarge.Error())
	case errors.Is(err, holdfast.ErrInvalid):
		refuse(w, http.StatusBadRequest, "this Idempotency-Key is too long or has control characters")
	default:
		w.Header().Set("Retry-After", "1")
		refuse(w, http.StatusServiceUnavailable, "the request was not begun; try again")
	}
}

// refuse answers with an error as in RFC 9457.
func refuse(w http.ResponseWriter, status int, detail string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(map[string]any{"status": status, "title": http.StatusText(status), "detail": detail})
}
