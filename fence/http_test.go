package fence_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

func TestHandler(t *testing.T) {
	var written strings.Builder
	handler := fence.Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(&written, r.Body)
	}), singleLock)
	send := func(method, path, token, body string, want int) {
		t.Helper()
		r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
		if token != "" {
			r.Header.Set(fence.Header, token)
		}
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		if w.Code != want {
			t.Errorf("%s %s with token %q: status %d, want %d: %s", method, path, token, w.Code, want, w.Body)
		}
	}
	send("PUT", "/", "2", "a", http.StatusOK)
	send("PUT", "/", "2", "b", http.StatusOK)
	send("PUT", "/", "1", "x", http.StatusPreconditionFailed)
	send("PUT", "/", "", "x", http.StatusPreconditionRequired)
	send("PUT", "/", "0", "x", http.StatusBadRequest)
	send("GET", "/", "", "", http.StatusOK)
	if got := written.String(); got != "ab" {
		t.Errorf("wrote %q, want ab", got)
	}
}

func singleLock(*http.Request) string { return "lock" }

func TestHandlerWaitsForOlderRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		order := ""
		handler := fence.Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			token := r.Header.Get(fence.Header)
			if token == "1" {
				<-resume
			}
			order += token
		}), singleLock)
		for _, token := range []string{"1", "2", "3", "1"} {
			r := httptest.NewRequest(http.MethodPut, "/", nil)
			r.Header.Set(fence.Header, token)
			go handler.ServeHTTP(httptest.NewRecorder(), r)
			synctest.Wait()
		}
		close(resume)
		synctest.Wait()
		if order != "13" {
			t.Errorf("tokens wrote in the order %s, want 13", order)
		}
	})
}

func TestHandlerInterruptsStalledUpload(t *testing.T) {
	for _, hideDeadlines := range []bool{false, true} {
		t.Run(fmt.Sprint("hideDeadlines=", hideDeadlines), func(t *testing.T) {
			started := make(chan struct{})
			handler := fence.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get(fence.Header) != "1" {
					return
				}
				close(started)
				if _, err := io.ReadAll(r.Body); !errors.Is(err, fence.ErrStale) {
					t.Errorf("reading the stalled body: %v, want ErrStale", err)
				}
				http.Error(w, "incomplete upload", http.StatusBadRequest)
			}), singleLock)
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if hideDeadlines {
					w = struct{ http.ResponseWriter }{w}
				}
				handler.ServeHTTP(w, r)
			}))
			defer server.Close()
			stalled, err := net.Dial("tcp", server.Listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			defer stalled.Close()
			fmt.Fprint(stalled, "PUT / HTTP/1.1\r\nHost: x\r\nFencing-Token: 1\r\nContent-Length: 100\r\n\r\npartial")
			<-started

			r, _ := http.NewRequest(http.MethodPut, server.URL, nil)
			r.Header.Set(fence.Header, "2")
			resp, err := (&http.Client{Timeout: 20 * time.Second}).Do(r)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				t.Errorf("status = %d, want 200", resp.StatusCode)
			}
		})
	}
}

func TestHandlerSurvivesReuseOfName(t *testing.T) {
	send := func(handler http.Handler, token string) int {
		name, overwrite := storetest.ReusedString("items/7")
		defer overwrite()
		r := httptest.NewRequestWithContext(t.Context(), "PUT", "/", http.NoBody)
		r.Header.Set(fence.Header, token)
		r.Header.Set("Item", name)
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		return w.Code
	}
	handler := fence.Handler(http.NotFoundHandler(), func(r *http.Request) string { return r.Header.Get("Item") })
	send(handler, "2")
	if status := send(handler, "1"); status != http.StatusPreconditionFailed {
		t.Errorf("a stale token got status %d, want 412", status)
	}
}
