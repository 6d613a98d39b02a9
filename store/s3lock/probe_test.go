//go:build integration

package s3lock

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

func isQuoted(etag string) bool { return strings.HasPrefix(etag, `"`) }

// rejectIfMatch returns an interceptor that gives an error response to the writes whose If-Match satisfies reject.
func rejectIfMatch(status int, code string, reject func(etag string) bool) interceptor {
	return func(r *http.Request, send func() (*http.Response, error)) (*http.Response, error) {
		if etag := r.Header.Get("If-Match"); etag != "" && reject(etag) {
			return respond(status, code), nil
		}
		return send()
	}
}

var (
	// matchOnlyUnquoted imitates Ceph 16, which sends its ETags in quotes and compares them without.
	matchOnlyUnquoted = rejectIfMatch(http.StatusPreconditionFailed, "PreconditionFailed", isQuoted)

	// requireQuotes imitates a server that insists on the syntax of HTTP. MinIO itself accepts both forms.
	requireQuotes = rejectIfMatch(http.StatusBadRequest, "InvalidArgument", func(s string) bool { return !isQuoted(s) })
)

// withEachETagForm runs a test for each kind of server that accepts only one form of ETag.
func withEachETagForm(test func(e *env, server interceptor)) func(*env) {
	return func(e *env) {
		e.run("Quoted", func(e *env) { test(e, requireQuotes) })
		e.run("Unquoted", func(e *env) { test(e, matchOnlyUnquoted) })
	}
}

// openAndUse opens a store, and takes the named lock through its life in each mode. Every write but the first to an
// object needs an If-Match to succeed.
func (e *env) openAndUse(url, name string) error {
	store, err := OpenStore(e.Context(), url)
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	defer store.Close()
	for _, limit := range []int{driver.ExclusiveLimit, driver.SharedLimit} {
		h, err := store.Acquire(e.Context(), request(name, limit))
		if err != nil {
			return fmt.Errorf("acquire: %w", err)
		}
		if err := store.Renew(e.Context(), []*driver.Hold{h})[0]; err != nil {
			return fmt.Errorf("renew: %w", err)
		}
		if err := store.Release(e.Context(), h, 0); err != nil {
			return fmt.Errorf("release: %w", err)
		}
	}
	return nil
}

func locksWork(e *env, server interceptor) {
	url := e.relay(server)
	for range 2 { // the probe and the lock exist the second time
		e.must(e.openAndUse(url, "deploy"))
	}
}

func serverThatMatchesNothingIsRejected(e *env) {
	always := func(string) bool { return true }
	for name, server := range map[string]interceptor{
		"Mismatch":       rejectIfMatch(http.StatusPreconditionFailed, "PreconditionFailed", always),
		"Missing":        rejectIfMatch(http.StatusNotFound, "NoSuchKey", always),
		"NotImplemented": rejectIfMatch(http.StatusNotImplemented, "NotImplemented", always),
		"MismatchOrMalformed": func(r *http.Request, send func() (*http.Response, error)) (*http.Response, error) {
			return requireQuotes(r, func() (*http.Response, error) { return matchOnlyUnquoted(r, send) })
		},
		"ProxyRewritesETags": func(_ *http.Request, send func() (*http.Response, error)) (*http.Response, error) {
			response, err := send()
			if err == nil && response.Header.Get("ETag") != "" {
				response.Header.Set("ETag", strings.TrimSuffix(response.Header.Get("ETag"), `"`)+`-gzip"`)
			}
			return response, err
		},
	} {
		e.run(name, func(e *env) {
			url := e.relay(server)
			for range 2 { // the probe exists the second time
				_, err := OpenStore(e.Context(), url)
				e.wantError("Open", err, driver.ErrUnsupported)
				wantText(e.T, err, "If-Match")
			}
		})
	}
}

// serverThatIgnoresUnquotedETagsIsRejected has a server that enforces only the form which the store would not send.
func serverThatIgnoresUnquotedETagsIsRejected(e *env) {
	url := e.relay(func(r *http.Request, send func() (*http.Response, error)) (*http.Response, error) {
		if etag := r.Header.Get("If-Match"); etag != "" && !isQuoted(etag) {
			return respondWith(http.StatusOK, "ETag", `"1"`), nil
		}
		return matchOnlyUnquoted(r, send)
	})
	_, err := OpenStore(e.Context(), url)
	e.wantError("Open", err, driver.ErrUnsupported)
	wantText(e.T, err, "does not enforce conditional writes (If-Match)")
}

// concurrentOpensSucceed starts its clients together, as a crontab on many hosts does.
func concurrentOpensSucceed(e *env, server interceptor) {
	clients := 6
	if tier.IsLong() {
		clients = 40
	}
	url := e.relay(server)
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() {
			if err := e.openAndUse(url, fmt.Sprint("job-", i)); err != nil {
				e.Error(err)
			}
		})
	}
	wg.Wait()
}

// openThatLosesEveryRaceSucceeds has another client replace the probe just before each attempt to do so.
func openThatLosesEveryRaceSucceeds(e *env, server interceptor) {
	rival := e.relay(server)
	url := e.relay(func(r *http.Request, send func() (*http.Response, error)) (*http.Response, error) {
		if r.Header.Get("If-Match") != "" && strings.HasSuffix(r.URL.Path, "/holdfast-probe") {
			store, err := OpenStore(e.Context(), rival)
			if err != nil {
				return nil, err
			}
			defer store.Close()
		}
		return server(r, send)
	})
	e.must(e.openAndUse(url, "deploy"))
}

// writeInFlightIsNotAMismatch has Amazon's response to a write that overlaps with another, after which a read can still
// find the old ETag.
func writeInFlightIsNotAMismatch(e *env, server interceptor) {
	var writes atomic.Int32
	overlap := rejectIfMatch(http.StatusConflict, "ConditionalRequestConflict", func(string) bool {
		return writes.Add(1) <= 3
	})
	url := e.relay(func(r *http.Request, send func() (*http.Response, error)) (*http.Response, error) {
		return overlap(r, func() (*http.Response, error) { return server(r, send) })
	})
	e.must(e.openAndUse(url, "deploy"))
}
