//go:build integration

package s3lock

import (
	"crypto/rand"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/s3test"
)

// longTTL outlasts any test. Tests expire holds by moving the clocks instead.
const longTTL = 10 * time.Minute

// An env is one test's prefix on a shared server.
type env struct {
	*testing.T
	server         *s3test.Server
	bucket, prefix string
}

func (e *env) run(name string, test func(*env)) {
	e.Run(name, func(t *testing.T) {
		t.Parallel()
		test(&env{t, e.server, e.bucket, rand.Text()})
	})
}

// inEachMode runs a test for each kind of hold. A request for an exclusive lock conflicts with all of them.
func inEachMode(test func(e *env, limit int)) func(*env) {
	return func(e *env) {
		for name, limit := range map[string]int{"Exclusive": 1, "Shared": driver.SharedLimit, "Semaphore": 5} {
			e.run(name, func(e *env) { test(e, limit) })
		}
	}
}

func (e *env) must(err error) {
	e.Helper()
	storetest.Must(e, err)
}

func (e *env) wantError(what string, err, want error) {
	e.Helper()
	storetest.WantError(e.T, what, err, want)
}

// admin runs MinIO's client.
func (e *env) admin(stdin string, args ...string) string {
	e.Helper()
	output, err := s3test.Admin(e.server.Addr(), stdin, args...)
	e.must(err)
	return output
}

// path returns the name of an object for MinIO's client.
func (e *env) path(key string) string { return "local/" + e.bucket + "/" + e.prefix + "/" + key }

// An interceptor replaces the sending of a request. It may call send.
type interceptor func(r *http.Request, send func() (*http.Response, error)) (*http.Response, error)

// A client is a store whose requests are counted and can be intercepted, and whose clocks can be moved.
type client struct {
	*store
	e *env

	requests, refusals     atomic.Int64
	clientSkew, serverSkew atomic.Int64 // time.Durations
	interceptor            atomic.Pointer[interceptor]
}

func (e *env) client() *client {
	e.Helper()
	c, err := e.open(nil)
	e.must(err)
	return c
}

func (e *env) open(intercept interceptor) (*client, error) {
	c := &client{e: e}
	c.intercept(intercept)
	transport := &http.Transport{}
	e.Cleanup(transport.CloseIdleConnections)
	options := testOptions("http://"+e.server.Addr(), func(r *http.Request) (*http.Response, error) {
		send := func() (*http.Response, error) { return c.send(transport, r) }
		if intercept := *c.interceptor.Load(); intercept != nil {
			return intercept(r, send)
		}
		return send()
	})
	opened, err := New(e.Context(), s3.New(options), e.bucket, e.prefix)
	if err != nil {
		return nil, err
	}
	c.store = opened.(*store)
	c.bucket.timeout = testserver.WaitTimeout // tests hold requests back while other clients work
	c.bucket.clock.Wall = func() time.Time { return time.Now().Add(time.Duration(c.clientSkew.Load())) }
	return c, nil
}

func (c *client) send(transport *http.Transport, r *http.Request) (*http.Response, error) {
	c.requests.Add(1)
	response, err := transport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if response.StatusCode == http.StatusPreconditionFailed {
		c.refusals.Add(1)
	}
	if skew := time.Duration(c.serverSkew.Load()); skew != 0 {
		response.Header.Set("Date", time.Now().Add(skew).UTC().Format(http.TimeFormat))
	}
	return response, nil
}

func (c *client) intercept(f interceptor) { c.interceptor.Store(&f) }

// beforeWrite calls f once, just before c sends its next write.
func (c *client) beforeWrite(f func()) {
	var once sync.Once
	c.intercept(func(r *http.Request, send func() (*http.Response, error)) (*http.Response, error) {
		if r.Method == http.MethodPut {
			once.Do(f)
		}
		return send()
	})
}

// loseResponse lets c's next write take effect, calls f, and then breaks the connection.
func (c *client) loseResponse(f func()) {
	c.intercept(func(r *http.Request, send func() (*http.Response, error)) (*http.Response, error) {
		response, err := send()
		if err != nil || r.Method != http.MethodPut {
			return response, err
		}
		c.intercept(nil)
		_ = response.Body.Close()
		f()
		return nil, errors.New("read: connection reset by peer")
	})
}

// advance moves both wall clocks that c sees, as if that much time had passed.
func (c *client) advance(d time.Duration) {
	c.clientSkew.Add(int64(d))
	c.serverSkew.Add(int64(d))
}

func request(name string, limit int) *driver.Request {
	return &driver.Request{Name: name, Owner: driver.NewOwner(), Label: "test", Limit: limit, TTL: longTTL}
}

func (c *client) try(name string, limit int) (*driver.Hold, error) {
	return c.Acquire(c.e.Context(), request(name, limit))
}

func (c *client) mustAcquire(name string, limit int) *driver.Hold {
	c.e.Helper()
	h, err := c.try(name, limit)
	c.e.must(err)
	return h
}

func (c *client) wantHeld(name string) {
	c.e.Helper()
	_, err := c.try(name, driver.ExclusiveLimit)
	c.e.wantError("Acquire", err, driver.ErrHeld)
}

func (c *client) renewFor(h *driver.Hold, ttl time.Duration) error {
	renewed := *h
	renewed.TTL = ttl
	return c.Renew(c.e.Context(), []*driver.Hold{&renewed})[0]
}

func (c *client) mustRelease(h *driver.Hold) {
	c.e.Helper()
	c.e.must(c.Release(c.e.Context(), h, 0))
}

func (c *client) names() (names []string) {
	c.e.Helper()
	for info, err := range c.List(c.e.Context(), "", false) {
		c.e.must(err)
		names = append(names, info.Name)
	}
	return names
}

// wantRequests checks how many requests c sends during f.
func (c *client) wantRequests(want int64, what string, f func()) {
	c.e.Helper()
	before := c.requests.Load()
	f()
	if got := c.requests.Load() - before; got != want {
		c.e.Errorf("%s took %d requests, want %d", what, got, want)
	}
}
