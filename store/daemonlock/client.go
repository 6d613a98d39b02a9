package daemonlock

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/dsn"
	"github.com/holdfast-go/holdfast/internal/socket"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// minAttempts applies even to a single host, which may be a load balancer that picks another daemon next time.
const minAttempts = 3

// A client sends requests to one of several daemons, and moves to the next when that one fails.
type client struct {
	transport *http.Transport
	login     func() (user, secret string, err error)
	baseURLs  []string
	current   atomic.Uint32 // modulo len(baseURLs), the daemon in use
}

func newClient(rawURL string) (*client, error) {
	u := dsn.Parse(rawURL, "4653", "holdfast", "holdfast+unix")
	dialer := &net.Dialer{Timeout: driver.RequestTimeout}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return socket.DiscardOnClose(dialer.DialContext)(ctx, network, address)
	}
	c := &client{login: u.Credentials(), transport: &http.Transport{
		DialContext: dial, TLSClientConfig: u.TLS(), TLSHandshakeTimeout: driver.RequestTimeout,
		MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Minute,
	}}
	hosts, base := u.Hosts, url.URL{Scheme: "http", Path: strings.TrimRight(u.Path, "/")}
	if c.transport.TLSClientConfig != nil {
		base.Scheme = "https"
	}
	if u.Scheme == "holdfast+unix" {
		hosts, base.Path = []string{"localhost"}, ""
		c.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", u.Path)
		}
	}
	for _, base.Host = range hosts {
		c.baseURLs = append(c.baseURLs, base.String())
	}
	return c, u.Err()
}

// A call is an API request. Every request is safe to repeat.
type call struct {
	path      string
	request   any           // the body of a POST, or nil for a GET
	response  any           // receives the response body; may be nil
	extraTime time.Duration // how long the daemon may take in addition to the request timeout

	// check, if set, inspects a successful response. Its error is treated like the daemon's.
	check func() error

	// These fields are set by client.do.
	sent       driver.Instant // when the last attempt began
	maybeTwice bool           // an earlier attempt failed in a way that may have taken effect
}

// do performs a call. While the result is ErrUnavailable it tries the other daemons, each at least once.
func (c *client) do(ctx context.Context, call *call) error {
	start, first, hosts := driver.Now(), c.current.Load(), uint32(len(c.baseURLs))
	for attempt := uint32(0); ; attempt++ {
		index, remaining := first+attempt, int(hosts)-int(attempt)
		call.sent = driver.Now()
		err := c.send(ctx, c.baseURLs[index%hosts], call, attemptTimeout(ctx, call, remaining > 1))
		if err == nil && call.check != nil {
			err = call.check()
		}
		// A wait that the caller cut short says nothing about the daemon.
		if !errors.Is(err, driver.ErrUnavailable) || ctx.Err() != nil && call.extraTime > 0 {
			return err
		}
		if !errors.Is(ctx.Err(), context.Canceled) {
			c.current.CompareAndSwap(index, index+1)
		}
		failedFast := driver.Now().Sub(start) < driver.RequestTimeout/2
		if ctx.Err() != nil || remaining <= 1 && (attempt+1 >= minAttempts || !failedFast) {
			return err
		}
		netErr, ok := errors.AsType[*net.OpError](err)
		if notSent := ok && netErr.Op == "dial"; !notSent && !errors.Is(err, wire.ErrMisdirected) {
			call.maybeTwice = true
		}
	}
}

// attemptTimeout returns the timeout for one attempt. If there is another daemon to try, it leaves time for that.
func attemptTimeout(ctx context.Context, call *call, canFailOver bool) time.Duration {
	timeout := driver.RequestTimeout
	if canFailOver {
		if deadline, ok := ctx.Deadline(); ok {
			timeout = min(timeout, time.Until(deadline))
		}
		timeout /= 2
	}
	return timeout + call.extraTime
}

// send makes one attempt at a call.
func (c *client) send(ctx context.Context, baseURL string, call *call, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := c.newRequest(ctx, baseURL, call)
	if err != nil {
		return err
	}
	var body []byte
	response, err := c.transport.RoundTrip(request)
	if err == nil {
		body, err = io.ReadAll(response.Body)
		_ = response.Body.Close()
	}
	switch {
	case err != nil && ctx.Err() != nil:
		if errors.Is(ctx.Err(), context.DeadlineExceeded) && driver.Now().Sub(call.sent) > call.extraTime {
			c.transport.CloseIdleConnections() // they may lead to the same unresponsive host
		}
		return fmt.Errorf("%w: no response from %s", driver.ErrUnavailable, baseURL)
	case err != nil:
		return fmt.Errorf("%w: %s: %w", driver.ErrUnavailable, baseURL, err)
	case response.StatusCode >= http.StatusMultipleChoices:
		problem := wire.NewProblem(response.StatusCode, baseURL+" responded with "+response.Status)
		if response.Header.Get("Content-Type") == wire.ProblemType {
			_ = json.Unmarshal(body, problem)
		} else if response.StatusCode >= http.StatusInternalServerError {
			return fmt.Errorf("%w: %s", driver.ErrUnavailable, problem.Detail) // from a proxy
		}
		return problem
	case call.response == nil:
		return nil
	}
	if err := json.Unmarshal(body, call.response); err != nil {
		return fmt.Errorf("unexpected response from %s; check that the URL points to holdfastd: %w", baseURL, err)
	}
	return nil
}

func (c *client) newRequest(ctx context.Context, baseURL string, call *call) (*http.Request, error) {
	_, secret, err := c.login()
	if err != nil {
		return nil, err
	}
	method := http.MethodGet
	var body []byte
	if call.request != nil {
		method = http.MethodPost
		body, _ = json.Marshal(call.request)
	}
	request, err := http.NewRequestWithContext(ctx, method, baseURL+call.path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if secret != "" {
		request.Header.Set("Authorization", "Bearer "+secret)
	}
	return request, nil
}
