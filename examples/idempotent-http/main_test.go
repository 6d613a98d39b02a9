package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/store/filelock"
)

func TestRetryAfterRestart(t *testing.T) {
	dir := t.TempDir()
	// post sends a request to a newly started instance.
	post := func(body string, wantStatus int) string {
		locks, err := filelock.Open(t.Context(), "file://"+dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		handler, err := newHandler(t.Context(), locks)
		if err != nil {
			t.Fatal(err)
		}
		r, w := httptest.NewRequest(http.MethodPost, "/payments", strings.NewReader(body)), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Idempotency-Key", "order-7")
		handler.ServeHTTP(w, r)
		if w.Code != wantStatus {
			t.Errorf("%s: status %d, want %d: %s", body, w.Code, wantStatus, w.Body)
		}
		return w.Body.String()
	}
	if first, retry := post("amount=100", http.StatusCreated), post("amount=100", http.StatusCreated); first != retry {
		t.Errorf("the retry got %q, want %q", retry, first)
	}
	post("amount=900", http.StatusUnprocessableEntity)
}
