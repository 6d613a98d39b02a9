package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/store/filelock"
)

func TestRetryAfterRestart(t *testing.T) {
	dir := storetest.DiskDir(t)
	// post sends a request to a newly started instance.
	post := func(user, body string, wantStatus int) string {
		locks, err := filelock.Open(t.Context(), "file://"+dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		handler := newHandler(locks)
		r, w := httptest.NewRequest(http.MethodPost, "/payments", strings.NewReader(body)), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Idempotency-Key", "order-7")
		r.SetBasicAuth(user, "")
		handler.ServeHTTP(w, r)
		if w.Code != wantStatus {
			t.Errorf("%s: status %d, want %d: %s", body, w.Code, wantStatus, w.Body)
		}
		return w.Body.String()
	}
	first := post("ann", "amount=100", http.StatusCreated)
	if retry := post("ann", "amount=100", http.StatusCreated); retry != first {
		t.Errorf("the retry got %q, want %q", retry, first)
	}
	if other := post("bob", "amount=100", http.StatusCreated); other == first {
		t.Errorf("another user got the same receipt: %q", other)
	}
	post("ann", "amount=900", http.StatusUnprocessableEntity)
}
