package once_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/memlock"
)

// These responses depend on the order of a handler's calls, or on what the server adds.
var delicateResponses = map[string]func(http.ResponseWriter){
	"only a flush":  func(w http.ResponseWriter) { w.(http.Flusher).Flush() },
	"an empty body": func(w http.ResponseWriter) { w.Write(nil) },
	"header after status": func(w http.ResponseWriter) {
		w.WriteHeader(201)
		w.Header().Set("X-Late", "1")
		w.Header().Del("Content-Type")
	},
	"refusal after body": func(w http.ResponseWriter) {
		io.WriteString(w, "paid")
		http.Error(w, "no such address", 400)
	},
	"status after flush": func(w http.ResponseWriter) {
		w.(http.Flusher).Flush()
		w.WriteHeader(201)
	},
	"early hints": func(w http.ResponseWriter) {
		w.WriteHeader(103)
		w.Header().Set("Location", "/payments/7")
		w.WriteHeader(201)
	},
	"sniffed type": func(w http.ResponseWriter) {
		w.Header().Del("Content-Type")
		io.WriteString(w, "<html>")
	},
	"suppressed type": func(w http.ResponseWriter) {
		w.Header()["Content-Type"] = nil
		io.WriteString(w, "<html>")
	},
	"type sniffed at flush": func(w http.ResponseWriter) {
		w.Header().Del("Content-Type")
		io.WriteString(w, " ")
		w.(http.Flusher).Flush()
		io.WriteString(w, "<html>")
	},
	"declared trailer": func(w http.ResponseWriter) {
		w.Header().Set("Trailer", "X-Checksum")
		io.WriteString(w, "paid")
		w.Header().Set("X-Checksum", "7")
	},
	"undeclared trailer": func(w http.ResponseWriter) {
		w.(http.Flusher).Flush()
		w.Header().Set(http.TrailerPrefix+"X-Checksum", "7")
	},
}

func TestHandlerLeavesResponseUnchanged(t *testing.T) {
	locks, err := holdfast.New(memlock.New(), nil)
	storetest.Must(t, err)
	defer locks.Close()
	for name, write := range delicateResponses {
		t.Run(name, func(t *testing.T) {
			plain := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { write(w) })
			runner := &once.Runner{Locks: locks, Results: once.NewMemoryStore()}
			protected := &once.Handler{Runner: runner, Next: plain, SingleUser: true}
			want := describeResponse(t, plain)
			for _, attempt := range []string{"first response", "replay"} {
				if got := describeResponse(t, protected); got != want {
					t.Errorf("%s = %s, want %s", attempt, got, want)
				}
			}
		})
	}
}

// describeResponse returns what a client gets from handler, on a real server whose middleware sets a Content-Type.
func describeResponse(t *testing.T, handler http.Handler) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("Idempotency-Key", "k")
		w.Header().Set("Content-Type", "application/json")
		handler.ServeHTTP(w, r)
	}))
	defer server.Close()
	response, err := server.Client().Post(server.URL, "", nil)
	storetest.Must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	storetest.Must(t, err)
	for _, name := range []string{"Content-Length", "Date", "Idempotent-Replayed"} {
		response.Header.Del(name)
	}
	return fmt.Sprintf("%d %v %q %v", response.StatusCode, response.Header, body, response.Trailer)
}
