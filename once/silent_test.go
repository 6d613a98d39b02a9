package once_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// silentHandlers return without having chosen a status.
var silentHandlers = map[string]http.HandlerFunc{
	"nothing":     func(http.ResponseWriter, *http.Request) {},
	"headers":     func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Location", "/payments/7") },
	"early hints": respond(103),
	"failed hijack": func(w http.ResponseWriter, _ *http.Request) {
		http.NewResponseController(w).Hijack()
	},
}

func TestSilentHandlerIsNeitherRepeatedNorReplayedAsSuccess(t *testing.T) {
	for name, next := range silentHandlers {
		t.Run(name, func(t *testing.T) {
			withService(t, func(s *service) {
				s.handler.Retryable = func(status int) bool { return status != 201 }
				s.next = next
				s.send(post(""), 200, 1)
				retry := s.send(post(""), 500, 1)
				if !strings.Contains(retry.Body.String(), "has been handled, but its response was not recorded") {
					s.Errorf("the retry got %s", retry.Body)
				}
				if location := retry.Header().Get("Location"); location != "" {
					s.Errorf("the retry got the Location %s", location)
				}
				if logged := s.log.String(); strings.Count(logged, "must write a status") != 1 {
					s.Errorf("the log does not name the remedy once: %s", logged)
				}
			})
		})
	}
}

func TestHandlerWithoutKeyMayBeSilent(t *testing.T) {
	withService(t, func(s *service) {
		s.handler.Optional = true
		s.next = silentHandlers["nothing"]
		s.send(request("POST", "/", "", ""), 200, 1)
		s.send(request("GET", "/", "k", ""), 200, 2)
		if logged := s.log.String(); logged != "" {
			s.Errorf("logged %s", logged)
		}
	})
}

// declineAfter serves a request as Echo does. It keeps the writer that was given to the innermost handler, and writes
// an error to that after all middleware has returned or panicked.
func (s *service) declineAfter(next http.HandlerFunc) *httptest.ResponseRecorder {
	client := httptest.NewRecorder()
	var inner http.ResponseWriter
	s.next = func(w http.ResponseWriter, r *http.Request) {
		inner = w
		next(w, r)
	}
	func() {
		defer func() { recover() }()
		s.handler.ServeHTTP(client, post(""))
	}()
	inner.Header().Set("Content-Type", "text/csv")
	inner.WriteHeader(402)
	io.WriteString(inner, "declined")
	inner.(http.Flusher).Flush()
	return client
}

func TestResponseAfterHandlerReachesClient(t *testing.T) {
	setHeader := silentHandlers["headers"]
	for name, c := range map[string]struct {
		next        http.HandlerFunc
		location    string
		retryStatus int
		runs        int
	}{
		"return": {setHeader, "/payments/7", 500, 1},
		"panic": {func(w http.ResponseWriter, r *http.Request) {
			setHeader(w, r)
			panic("failed")
		}, "/payments/7", 201, 2},
		"panic after responding": {func(w http.ResponseWriter, r *http.Request) {
			setHeader(w, r)
			io.WriteString(w, "paid")
			panic("failed")
		}, "", 201, 2},
	} {
		t.Run(name, func(t *testing.T) {
			withService(t, func(s *service) {
				got := s.declineAfter(c.next)
				if got.Code != 402 || got.Body.String() != "declined" || !got.Flushed {
					s.Errorf("response = %d %q, flushed: %t; want the late one", got.Code, got.Body, got.Flushed)
				}
				header := got.Result().Header
				if header.Get("Content-Type") != "text/csv" || header.Get("Location") != c.location {
					s.Errorf("header = %v, want the late Content-Type, and the Location %q", header, c.location)
				}
				s.next = respond(201)
				s.send(post(""), c.retryStatus, c.runs)
			})
		})
	}
}

func TestResponseAfterHandlerIsNotAppendedToAnother(t *testing.T) {
	withService(t, func(s *service) {
		got := s.declineAfter(func(_ http.ResponseWriter, r *http.Request) { s.Forget(r.Context(), "http/k") })
		if got.Code != 409 || strings.Contains(got.Body.String(), "declined") {
			s.Errorf("response = %d %q, want only the 409 for a run that was superseded", got.Code, got.Body)
		}
	})
}

// Gin's handlers keep using the client's writer, and Gin sends a status without a body after they have returned.
func TestHandlerKeepsHeadersSetOnClientsWriter(t *testing.T) {
	withService(t, func(s *service) {
		client := httptest.NewRecorder()
		s.next = func(http.ResponseWriter, *http.Request) { client.Header().Set("Location", "/payments/7") }
		s.handler.ServeHTTP(client, post(""))
		client.WriteHeader(201)
		if got := client.Result(); got.StatusCode != 201 || got.Header.Get("Location") != "/payments/7" {
			s.Errorf("response = %d %v, want 201 with a Location", got.StatusCode, got.Header)
		}
	})
}

// A writeCounter counts the calls to Write.
type writeCounter struct {
	http.ResponseWriter
	writes int
}

func (w *writeCounter) Write(p []byte) (int, error) {
	w.writes++
	return w.ResponseWriter.Write(p)
}

func TestHandlerWritesNoEmptyBody(t *testing.T) {
	withService(t, func(s *service) {
		s.next = respond(204)
		client := &writeCounter{ResponseWriter: httptest.NewRecorder()}
		s.handler.ServeHTTP(client, post(""))
		if client.writes != 0 {
			s.Errorf("%d calls to Write, want none", client.writes)
		}
	})
}
