//go:build integration

package clients_test

import (
	"cmp"
	"encoding/json"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// startStub starts a fake daemon for a client's own tests and returns its URL. It grants every lock with the largest
// possible token. The first path segment selects how other requests fail: stalled, misdirected or gone.
// Under /overloaded, it refuses every request.
func startStub(t *testing.T) string {
	t.Helper()
	mux := http.NewServeMux()
	for prefix, fail := range map[string]http.HandlerFunc{
		"/stalled":     stallResponseBody,
		"/misdirected": respondWithProblem(http.StatusMisdirectedRequest),
		"/gone":        respondWithProblem(http.StatusGone),
	} {
		mux.Handle(prefix+"/", fail)
		mux.HandleFunc(prefix+"/v1/acquire", func(w http.ResponseWriter, r *http.Request) {
			var request wire.AcquireRequest
			json.NewDecoder(r.Body).Decode(&request)
			ttl := cmp.Or(request.TTL, wire.ToMillis(shortTTL))
			json.NewEncoder(w).Encode(wire.Lease{ID: "id", Name: "stub", Token: math.MaxInt64, TTL: ttl})
		})
	}
	mux.Handle("/overloaded/", respondWithProblem(http.StatusTooManyRequests))
	stub := httptest.NewServer(mux)
	t.Cleanup(stub.Close)
	return stub.URL
}

func stallResponseBody(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	io.WriteString(w, "{")
	http.NewResponseController(w).Flush()
	<-r.Context().Done()
}

func respondWithProblem(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", wire.ProblemType)
		w.WriteHeader(status)
		json.NewEncoder(w).Encode(wire.NewProblem(status, "stub"))
	}
}
