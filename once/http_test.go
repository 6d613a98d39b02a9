package once_test

import (
	"bytes"
	"crypto/rand"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// service is an HTTP server that counts its work.
type service struct {
	*testing.T
	*httptest.Server
	handler        *once.Handler
	requests, runs atomic.Int64
}

func serve(t *testing.T, next http.HandlerFunc) *service {
	locks, err := holdfast.New(memlock.New(), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { locks.Close() })
	s := &service{T: t}
	s.handler = &once.Handler{
		Runner: &once.Runner{Locks: locks, Results: once.NewMemoryStore()},
		User:   func(r *http.Request) string { name, _, _ := r.BasicAuth(); return name },
		Next: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			s.runs.Add(1)
			next(w, r)
		}),
	}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Vary", "Origin")
		w.Header().Set("X-Request", strconv.FormatInt(s.requests.Add(1), 10))
		s.handler.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	return s
}

// post gives the status, the headers and the body, and fails if the number of runs is another one then.
func (s *service) post(user, key, path, body string, status int, runs int64) (http.Header, []byte) {
	s.Helper()
	r, _ := http.NewRequestWithContext(s.Context(), http.MethodPost, s.URL+path, strings.NewReader(body))
	r.SetBasicAuth(user, "")
	if key != "" {
		r.Header.Set("Idempotency-Key", key)
	}
	answer, err := s.Client().Do(r)
	if err != nil {
		s.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != status || s.runs.Load() != runs {
		s.Errorf("%s %s %s: %v, status %d after %d runs, want %d after %d: %.100q",
			user, key, path, err, answer.StatusCode, s.runs.Load(), status, runs, text)
	}
	return answer.Header, text
}

func TestReplayIsTheSameAnswer(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		size, _ := strconv.Atoi(r.URL.Query().Get("size"))
		if size == 0 {
			w.WriteHeader(http.StatusNoContent)
			return
		}
		w.Header().Set("Location", "/orders/7")
		w.Header().Set("Content-Disposition", `attachment; filename="a,b.txt"`)
		w.Header()["X-Two"] = []string{"a, b", "c"}
		w.Header().Add("Vary", "Accept")
		w.WriteHeader(http.StatusCreated)
		_, _ = io.CopyN(w, rand.Reader, int64(size))
	})
	for i, size := range []string{"0", "10", "3000000", "6000000"} {
		status := http.StatusCreated
		if size == "0" {
			status = http.StatusNoContent
		}
		head, body := s.post("ann", size, "/?size="+size, "", status, int64(i+1))
		again, same := s.post("ann", `"`+size+`"`, "/?size="+size, "", status, int64(i+1))
		if again.Get("Idempotency-Replayed") != "true" {
			t.Error("the replay is not marked")
		}
		again.Del("Idempotency-Replayed")
		again["Date"] = head["Date"]
		if head.Get("X-Request") == again.Get("X-Request") || status == http.StatusCreated && len(head["Vary"]) != 2 {
			t.Errorf("headers from outside: %v, then %v", head, again)
		}
		again["X-Request"] = head["X-Request"]
		if !reflect.DeepEqual(head, again) || !bytes.Equal(body, same) {
			t.Errorf("%v and %d bytes, then %v and %d bytes", head, len(body), again, len(same))
		}
	}
	s.post("ann", "large", "/?size=6000001", "", http.StatusCreated, 5)
	if head, body := s.post("ann", "large", "/?size=6000001", "", http.StatusCreated, 5); //
	head.Get("Location") != "/orders/7" || string(body) != "The answer was too large to keep.\n" {
		t.Errorf("%v, %.100q", head, body)
	}
}

func TestRefusals(t *testing.T) {
	begun, end := make(chan struct{}), make(chan struct{})
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/slow":
			close(begun)
			<-end
		case "/heads":
			w.Header().Set("X", strings.Repeat("<", once.MaxSize/6))
		case "/broken":
			http.Error(w, "broken", http.StatusInternalServerError)
		}
	})
	s.post("ann", "", "/", "", http.StatusBadRequest, 0)
	s.post("ann", "k", "/", "2 apples", http.StatusOK, 1)
	s.post("ann", "k", "/", "3 apples", http.StatusUnprocessableEntity, 1)
	s.post("ann", "k", "/other", "2 apples", http.StatusUnprocessableEntity, 1)
	s.post("bob", "k", "/", "3 apples", http.StatusOK, 2)
	s.post("ann", strings.Repeat("k", 2000), "/", "", http.StatusBadRequest, 2)
	s.post("ann", "big", "/", strings.Repeat("x", once.MaxSize+1), http.StatusRequestEntityTooLarge, 2)

	s.post("ann", "broken", "/broken", "", http.StatusInternalServerError, 3)
	s.post("ann", "broken", "/broken", "", http.StatusInternalServerError, 4)
	s.handler.Runner.AtMostOnce = true
	if _, body := s.post("ann", "broken", "/broken", "", http.StatusInternalServerError, 4); //
	!bytes.Contains(body, []byte("interrupted")) {
		t.Errorf("%s", body)
	}

	go func() {
		<-begun
		head, _ := s.post("ann", "slow", "/slow", "", http.StatusConflict, 5)
		if head.Get("Retry-After") == "" {
			t.Error("409 without Retry-After")
		}
		close(end)
	}()
	s.post("ann", "slow", "/slow", "", http.StatusOK, 5)
	s.post("ann", "heads", "/heads", "", http.StatusOK, 6)
	s.post("ann", "heads", "/heads", "", http.StatusInternalServerError, 6)
	s.handler.Optional = true
	s.post("ann", "", "/", "", http.StatusOK, 7)
}
