//go:build integration

package kubelock

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/kubetest"
)

const (
	shortTTL = 3 * time.Second
	longTTL  = 10 * time.Minute
)

// env is a test with its own namespace and a user who has only the Role.
type env struct {
	*testing.T
	admin, user *kubetest.User
	serverSkew  atomic.Int64 // added to every Date header
}

func (e *env) run(name string, test func(*env)) {
	e.Run(name, func(t *testing.T) {
		t.Parallel()
		user, err := e.admin.AddUser("test-"+strings.ToLower(rand.Text()), "app", kubetest.Verbs...)
		must(t, err)
		test(&env{T: t, admin: e.admin, user: user})
	})
}

func (e *env) must(err error) {
	e.Helper()
	must(e.T, err)
}

func (e *env) wantError(err, want error, text string) {
	e.Helper()
	if err == nil || want != nil && !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		e.Fatalf("got error %v, want %v containing %q", err, want, text)
	}
	if want == nil && errors.Is(err, driver.ErrUnavailable) {
		e.Fatalf("got error %v, want a permanent one", err)
	}
}

func (e *env) eventually(what string, ok func() bool) {
	e.Helper()
	e.must(testserver.WaitFor(what, func() bool {
		return retry.SleepJitter(e.Context(), 100*time.Millisecond) && ok()
	}))
}

func (e *env) path(name string) string {
	return strings.TrimSuffix("/apis/coordination.k8s.io/v1/namespaces/"+e.user.Namespace+"/leases/"+name, "/")
}

// leases returns the namespace's Leases by name.
func (e *env) leases() map[string]*lease {
	var list struct{ Items []*lease }
	e.must(e.admin.Do(http.MethodGet, e.path(""), "", &list))
	byName := map[string]*lease{}
	for _, l := range list.Items {
		byName[l.Metadata.Name] = l
	}
	return byName
}

// deleteLease deletes a Lease as kubectl would, or all of them if name is empty.
func (e *env) deleteLease(name string) { e.must(e.admin.Do(http.MethodDelete, e.path(name), "", nil)) }

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// An interceptor handles a request in place of the transport.
type interceptor func(r *http.Request, next roundTripper) (*http.Response, error)

func respond(status int, header http.Header, body string) (*http.Response, error) {
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func configOf(u *kubetest.User) *rest.Config {
	return &rest.Config{Host: u.Addr, BearerToken: u.Token, CAFile: u.CAFile}
}

// client is a store with an adjustable wall clock and transport.
type client struct {
	*store
	env         *env
	skew        atomic.Int64
	interceptor atomic.Pointer[interceptor]
}

func (e *env) client() *client { return e.clientWith(configOf(e.user)) }

func (e *env) clientWith(config *rest.Config) *client {
	e.Helper()
	c := &client{env: e}
	config.Wrap(func(base http.RoundTripper) http.RoundTripper {
		next := func(r *http.Request) (*http.Response, error) {
			response, err := base.RoundTrip(r)
			if err == nil {
				date, _ := http.ParseTime(response.Header.Get("Date"))
				response.Header.Set("Date", date.Add(time.Duration(e.serverSkew.Load())).Format(http.TimeFormat))
			}
			return response, err
		}
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if f := c.interceptor.Load(); f != nil && !r.URL.Query().Has("labelSelector") { // ignore sweeps
				return (*f)(r, next)
			}
			return next(r)
		})
	})
	wall := func() time.Time { return time.Now().Add(time.Duration(c.skew.Load())) }
	s, err := newStore(e.Context(), config, e.user.Namespace, wall, defaultSweepInterval)
	e.must(err)
	e.Cleanup(func() { s.Close() })
	c.store = s.(*store)
	return c
}

func (c *client) intercept(f interceptor) { c.interceptor.Store(&f) }

// logRequests returns a function that lists the methods of the requests sent since its previous call.
func (c *client) logRequests() func() string {
	var mu sync.Mutex
	var methods []string
	c.intercept(func(r *http.Request, next roundTripper) (*http.Response, error) {
		mu.Lock()
		methods = append(methods, r.Method)
		mu.Unlock()
		return next(r)
	})
	return func() string {
		mu.Lock()
		defer mu.Unlock()
		defer func() { methods = nil }()
		return strings.Join(methods, " ")
	}
}

// withhold makes the next request whose method and body match fail, and returns a function that delivers it later.
func (c *client) withhold(method, text string) (deliver func()) {
	var send func()
	c.intercept(func(r *http.Request, next roundTripper) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		r = r.WithContext(c.env.Context())
		r.Body = io.NopCloser(bytes.NewReader(body))
		if r.Method != method || !bytes.Contains(body, []byte(text)) {
			return next(r)
		}
		c.interceptor.Store(nil)
		send = func() {
			response, err := next(r)
			c.env.must(err)
			response.Body.Close()
		}
		return nil, errors.New("withheld")
	})
	return func() { send() }
}

func newRequest(name string, limit int, ttl time.Duration) *driver.Request {
	return &driver.Request{Name: name, Owner: rand.Text() + "-owner", Label: "web-1", Limit: limit, TTL: ttl}
}

func (c *client) mustAcquire(r *driver.Request) *driver.Hold {
	c.env.Helper()
	h, err := c.Acquire(c.env.Context(), r)
	c.env.must(err)
	return h
}

func (c *client) hold(name string, ttl time.Duration) *driver.Hold {
	c.env.Helper()
	return c.mustAcquire(newRequest(name, 1, ttl))
}

func (c *client) try(name string) error {
	_, err := c.Acquire(c.env.Context(), newRequest(name, 1, longTTL))
	return err
}

func (c *client) renew(h *driver.Hold) error   { return c.Renew(c.env.Context(), []*driver.Hold{h})[0] }
func (c *client) release(h *driver.Hold) error { return c.Release(c.env.Context(), h, 0) }

// wait starts waiting for a lock and returns a function that blocks until it is granted.
func (c *client) wait(r *driver.Request) (granted func() *driver.Hold) {
	ctx, cancel := context.WithTimeout(c.env.Context(), testserver.WaitTimeout)
	var wg sync.WaitGroup
	var h *driver.Hold
	var err error
	r.Wait = true
	wg.Go(func() {
		defer cancel()
		h, err = c.Acquire(ctx, r)
	})
	c.env.Cleanup(wg.Wait)
	return func() *driver.Hold {
		c.env.Helper()
		wg.Wait()
		c.env.must(err)
		return h
	}
}

func (c *client) inspect(name string) (info driver.LockInfo) {
	for found, err := range c.List(c.env.Context(), name, true) {
		c.env.must(err)
		info = found
	}
	return info
}

func (c *client) awaitWaiters(name string, n int) {
	c.env.Helper()
	c.env.eventually("waiters", func() bool {
		waiters := c.inspect(name).Waiters
		return len(waiters) == n && waiters[n-1].Token != 0
	})
}
