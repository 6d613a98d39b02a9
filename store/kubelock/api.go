package kubelock

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"
	"k8s.io/client-go/util/connrotation"

	"github.com/holdfast-go/holdfast/driver"
)

// api sends requests for the Leases of one namespace. It takes only its transport from client-go, whose REST client
// hides the Date header and puts all requests behind one rate limiter.
type api struct {
	client    http.Client
	dialer    *connrotation.Dialer
	server    *url.URL
	namespace string
	clock     clock

	lastResponse atomic.Int64 // a driver.Instant

	// A Retry-After header delays all later requests, except that urgent ones obey only their own.
	backoff, urgentBackoff backoff
}

func newAPI(config *rest.Config, namespace string, wall func() time.Time) (*api, error) {
	c := *config
	c.Timeout, c.UserAgent = 0, cmp.Or(c.UserAgent, "holdfast")
	if c.Dial == nil {
		c.Dial = (&net.Dialer{Timeout: driver.RequestTimeout}).DialContext
	}
	if c.Proxy == nil { // naming the default keeps the transport out of client-go's global cache
		c.Proxy = utilnet.NewProxierWithNoProxyCIDR(http.ProxyFromEnvironment)
	}
	if c.BearerTokenFile != "" { // reread a rotated token after a 401, and not just once a minute
		c.Wrap(transport.ResettableTokenSourceWrapTransport(transport.NewCachedFileTokenSource(c.BearerTokenFile)))
		c.BearerToken, c.BearerTokenFile, c.ExecProvider = "", "", nil
	}
	a := &api{dialer: connrotation.NewDialer(c.Dial), namespace: namespace, clock: clock{wall: wall}}
	c.Dial = a.dialer.DialContext
	var err error
	if a.server, _, err = rest.DefaultServerUrlFor(&c); err != nil {
		return nil, err
	}
	a.client.CheckRedirect = refuseRedirect
	a.client.Transport, err = rest.TransportFor(&c)
	return a, err
}

// refuseRedirect keeps a redirect from turning a write into a GET, whose response would appear to confirm the write.
func refuseRedirect(*http.Request, []*http.Request) error {
	return errors.New("refusing to follow a redirect; check the server address and any proxy in front of it")
}

type request struct {
	verb   string // as in a Role
	path   string // the namespace's Leases by default
	name   string
	query  url.Values
	body   any
	urgent bool // part of a renewal
}

var methods = map[string]string{"create": http.MethodPost, "patch": http.MethodPatch, "delete": http.MethodDelete}

// maxSilence is how long a failed request must have waited for its connection to be presumed dead. It is below the
// request timeout because the caller's own timeout usually fires first.
const maxSilence = driver.RequestTimeout * 2 / 3

var errTimeout = fmt.Errorf("no response from the API server within %v", driver.RequestTimeout)

// do sends r and decodes the response into result, unless result is nil. It takes at most [driver.RequestTimeout],
// including any retries after status 429.
func (a *api) do(ctx context.Context, r *request, result any) error {
	ctx, cancel := context.WithTimeoutCause(ctx, driver.RequestTimeout, errTimeout)
	defer cancel()
	body, err := a.send(ctx, r)
	for errors.Is(err, errThrottled) {
		body, err = a.send(ctx, r)
	}
	if err != nil {
		return err
	}
	defer body.Close() //nolint:errcheck // read-only
	if result == nil {
		return nil
	}
	data, err := io.ReadAll(body)
	if err == nil {
		err = json.Unmarshal(data, result)
	}
	if err != nil {
		return fmt.Errorf("%w: %s leases: %w", driver.ErrUnavailable, r.verb, err)
	}
	return nil
}

// send sends r once and returns the body of a successful response.
func (a *api) send(ctx context.Context, r *request) (io.ReadCloser, error) {
	own := &a.backoff
	if r.urgent {
		own = &a.urgentBackoff
	}
	if err := own.wait(ctx); err != nil {
		return nil, err
	}
	encoded, err := a.encode(ctx, r)
	if err != nil {
		return nil, err
	}
	sent := driver.Now()
	response, err := a.client.Do(encoded)
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		return nil, fmt.Errorf("%w; check the certificate authority in the kubeconfig", err)
	}
	if err != nil {
		// HTTP/2 would keep using a dead connection for 45 seconds. A new one may reach another API server.
		timedOut := driver.Now().Sub(sent) > maxSilence || r.urgent && errors.Is(ctx.Err(), context.DeadlineExceeded)
		if timedOut && a.silentSince(sent) {
			a.dialer.CloseAll()
		}
		return nil, fmt.Errorf("%w: %w", driver.ErrUnavailable, err)
	}
	a.lastResponse.Store(int64(driver.Now()))
	if response.StatusCode < http.StatusInternalServerError { // other responses may come from a load balancer
		a.clock.observe(response.Header.Get("Date"), sent)
	}
	if response.StatusCode < http.StatusMultipleChoices {
		return response.Body, nil
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	if response.StatusCode == http.StatusTooManyRequests {
		own.extend(response.Header)
		a.backoff.extend(response.Header)
	}
	return nil, readStatus(r.verb, response)
}

func (a *api) encode(ctx context.Context, r *request) (*http.Request, error) {
	var body bytes.Buffer
	if r.body != nil {
		if err := json.NewEncoder(&body).Encode(r.body); err != nil {
			return nil, err
		}
	}
	target := a.server.JoinPath(cmp.Or(r.path, "apis/coordination.k8s.io/v1/namespaces/"+a.namespace+"/leases"), r.name)
	target.RawQuery = r.query.Encode()
	encoded, err := http.NewRequestWithContext(ctx, cmp.Or(methods[r.verb], http.MethodGet), target.String(), &body)
	if err != nil {
		return nil, err
	}
	encoded.Header.Set("Accept", "application/json")
	encoded.Header.Set("Content-Type", "application/json")
	if r.verb == "patch" {
		encoded.Header.Set("Content-Type", "application/json-patch+json")
	}
	return encoded, nil
}

// silentSince reports whether no response has arrived since t.
func (a *api) silentSince(t driver.Instant) bool { return driver.Instant(a.lastResponse.Load()) < t }

func selectName(name string) url.Values {
	return url.Values{"fieldSelector": {"metadata.name=" + name}}
}

// watchQuery starts a watch from the API server's cache. The first event is the cached state, which may be stale.
func watchQuery(name string) url.Values {
	query := selectName(name)
	query.Set("watch", "true")
	query.Set("resourceVersion", "0")
	return query
}

// backoff delays requests after status 429.
type backoff struct {
	mu    sync.Mutex
	until driver.Instant
}

// extend applies the Retry-After header, limited to between a second and a minute.
func (b *backoff) extend(header http.Header) {
	seconds, _ := strconv.Atoi(header.Get("Retry-After"))
	b.mu.Lock()
	defer b.mu.Unlock()
	b.until = max(b.until, driver.Now().Add(time.Duration(min(max(seconds, 1), 60))*time.Second))
}

// wait blocks until a request may be sent.
func (b *backoff) wait(ctx context.Context) error {
	for {
		b.mu.Lock()
		delay := b.until.Sub(driver.Now())
		b.mu.Unlock()
		if delay <= 0 {
			return nil
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return fmt.Errorf("%w: the API server is throttling requests (429)", driver.ErrUnavailable)
		}
	}
}
