//go:build integration

package clients_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"syscall"
)

// The acquire and the close of its connection are delayed until the client's first two releases have found nothing.
// It arrives just before the third, so that the outcome does not depend on timing.
func releaseOvertakesAcquire(s *scenario) {
	var acquires, releases, status atomic.Int32
	var delayed atomic.Pointer[http.Request]
	url := s.proxy(func(w http.ResponseWriter, r *http.Request, daemon http.Handler) {
		if r.URL.Path == "/v1/acquire" && acquires.Add(1) > 1 {
			body, _ := io.ReadAll(r.Body)
			request := r.Clone(context.Background())
			request.Body = io.NopCloser(bytes.NewReader(body))
			delayed.Store(request)
			<-r.Context().Done()
			return
		}
		request := delayed.Load()
		if request == nil || releases.Add(1) != 3 {
			daemon.ServeHTTP(w, r)
			return
		}
		body, _ := io.ReadAll(r.Body)
		release := r.Clone(context.Background()) // the client does not wait long for a cleanup
		release.Body = io.NopCloser(bytes.NewReader(body))
		response := httptest.NewRecorder()
		daemon.ServeHTTP(response, request)
		daemon.ServeHTTP(w, release)
		status.Store(int32(response.Code))
	})
	d := startDriver(s.T, s.lang, fields{"urls": []string{url}, "timeout_ms": 60_000})
	d.call(success, "acquire", s.lock) // a cold client might be canceled before it has sent anything
	d.call(success, "release")
	d.call("canceled", "acquire", s.lock, fields{"cancel_after_ms": 2000})
	waitFor(s.T, "the third release", func() bool { return status.Load() != 0 })
	s.equal("status of the delayed acquire", int(status.Load()), http.StatusOK)
	s.awaitContenders(0, 0)
}

// awaitContenders gives up before an entry with the daemon's default TTL would expire.
func terminatedWaiter(s *scenario) {
	d := s.connect()
	_, release := s.rival(1)
	d.send("acquire", s.lock)
	s.awaitContenders(1, 1)
	must(s.T, d.process.Signal(syscall.SIGKILL))
	s.awaitContenders(1, 0)
	release()
	s.expectContenders(0, 0)
}
