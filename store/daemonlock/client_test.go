package daemonlock

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// The tests that need a daemon, including the conformance suite, are in package server.

func TestURLs(t *testing.T) {
	for url, want := range map[string][]string{
		"holdfast://a":                       {"http://a:4653"},
		"holdfast://:secret@a,b:1,[::1]/":    {"http://a:4653", "http://b:1", "http://[::1]:4653"},
		"holdfasts://a:443,b/tools/locks/":   {"https://a:443/tools/locks", "https://b:4653/tools/locks"},
		"holdfast://a?tls=skip-verify":       {"https://a:4653"},
		"holdfast+unix:///run/holdfast.sock": {"http://localhost"},
	} {
		if c, err := newClient(url); err != nil || !slices.Equal(c.baseURLs, want) {
			t.Errorf("newClient(%q) = %v, %v; want %v", url, c.baseURLs, err, want)
		}
	}
	for _, url := range []string{"holdfast://", "holdfast://a?unknown=1", "redis://a"} {
		if _, err := newClient(url); !errors.Is(err, driver.ErrInvalid) {
			t.Errorf("newClient(%q) = %v, want ErrInvalid", url, err)
		}
	}
}

func TestLineBreakInAccessTokenIsNoOutage(t *testing.T) {
	daemon := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer secret" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = w.Write([]byte("{}"))
	}))
	defer daemon.Close()
	url := "holdfast://" + daemon.Listener.Addr().String() + "?password_env=TEST_TOKEN"

	t.Setenv("TEST_TOKEN", "secret\n")
	if store, err := OpenStore(t.Context(), url); err != nil {
		t.Errorf("OpenStore with a trailing newline = %v, want nil", err)
	} else {
		_ = store.Close()
	}

	t.Setenv("TEST_TOKEN", "secret\nanother")
	if _, err := OpenStore(t.Context(), url); !errors.Is(err, driver.ErrDenied) || driver.IsOutage(err) {
		t.Errorf("OpenStore with two lines = %v, want ErrDenied", err)
	}
}

func TestOnlyListedStatusesOfProxyAreOutages(t *testing.T) {
	for status, outage := range map[int]bool{500: false, 501: false, 502: true, 503: true, 504: true, 511: false} {
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		defer proxy.Close()
		c, _ := newClient("holdfast://" + proxy.Listener.Addr().String())
		s := &Store{client: c}
		defer s.Close()
		r := newRequest("a", false)
		if _, err := s.Acquire(t.Context(), r); !driver.IsTemporary(err) || driver.IsOutage(err) != outage {
			t.Errorf("after status %d, Acquire = %v, want a temporary error; outage: %t", status, err, outage)
		}
		if _, unanswered := s.unanswered.Load(r.ID()); !unanswered {
			t.Errorf("after status %d, the request cannot be canceled, although it may have been passed on", status)
		}
	}
}

func TestReleaseWithLostResponse(t *testing.T) {
	var requests atomic.Int32
	daemon := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(http.StatusGone)
	}))
	defer daemon.Close()
	c, _ := newClient("holdfast://" + daemon.Listener.Addr().String())
	s := &Store{client: c}
	defer s.Close()
	h := &driver.Hold{Name: "a", TTL: time.Minute, Limit: 1}
	if err := s.Release(t.Context(), h, 0); err != nil {
		t.Errorf("retried Release = %v, want nil", err)
	}
	if err := s.Release(t.Context(), h, 0); !errors.Is(err, driver.ErrLost) {
		t.Errorf("second Release = %v, want ErrLost", err)
	}
}
