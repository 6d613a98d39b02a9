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
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/expiry"
	"github.com/holdfast-go/holdfast/driver/gate"
	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/driver/retry"
)

// slots is the size of the gate, half of which is for acquisitions. The API server queues all of a user's requests
// together, so a larger burst would delay the client's renewals.
const slots = 32

// api sends requests for the Leases of one namespace. It takes only its transport from client-go, because the typed
// client would link the packages of every other Kubernetes API into the program.
type api struct {
	link      *link
	gate      *gate.Gate
	server    *url.URL
	namespace string
	clock     expiry.Clock

	lastResponse atomic.Int64 // a driver.Instant

	// A Retry-After header delays later requests of the same priority or a lower one.
	backoffs [renewalPriority + 1]backoff
}

type priority int

const (
	normalPriority priority = iota
	releasePriority
	renewalPriority
)

func newAPI(config *rest.Config, namespace string, wall func() time.Time) (*api, error) {
	c := *config
	c.Timeout = 0
	c.UserAgent = cmp.Or(c.UserAgent, "holdfast")
	if c.Proxy == nil { // naming the default keeps the transport out of client-go's global cache
		c.Proxy = utilnet.NewProxierWithNoProxyCIDR(http.ProxyFromEnvironment)
	}
	if c.BearerTokenFile != "" { // reread a rotated token after a 401, and not just once a minute
		c.Wrap(transport.ResettableTokenSourceWrapTransport(transport.NewCachedFileTokenSource(c.BearerTokenFile)))
		c.BearerToken = ""
		c.BearerTokenFile = ""
		c.ExecProvider = nil
	}
	server, _, err := rest.DefaultServerUrlFor(&c)
	if err != nil {
		return nil, err
	}
	l, err := newLink(&c)
	if err != nil {
		return nil, err
	}
	return &api{
		link: l, gate: gate.New(slots, l.reconnect), server: server, namespace: namespace,
		clock: expiry.Clock{Wall: wall},
	}, nil
}

// admit runs an operation, which may consist of several requests, once the gate has a slot for it. Otherwise an entry
// could expire while each of its requests waited in turn.
//
// The operation does not get the gate's context, whose timeout would be too short for several round trips over a slow
// network. Each request has its own instead.
func (a *api) admit(ctx context.Context, operation func() error) error {
	return a.gate.Do(ctx, func(context.Context) error { return operation() })
}

type request struct {
	verb  string // as in a Role
	path  string // the namespace's Leases by default
	name  string
	query url.Values
	body  any

	priority priority
}

var methods = map[string]string{"create": http.MethodPost, "patch": http.MethodPatch, "delete": http.MethodDelete}

// do sends r and decodes the response into result, unless result is nil. Unless r is part of a renewal, it takes at
// most [driver.RequestTimeout], including any retries after status 429.
func (a *api) do(ctx context.Context, r *request, result any) error {
	if r.priority != renewalPriority {
		var cancel context.CancelFunc
		ctx, cancel = netcall.WithRequestTimeout(ctx)
		defer cancel()
	}
	body, err := a.send(ctx, r)
	for errors.Is(err, errThrottled) && ctx.Err() == nil {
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
	if err := a.backoffs[r.priority].wait(ctx); err != nil {
		return nil, err
	}
	encoded, err := a.encode(ctx, r)
	if err != nil {
		return nil, err
	}
	sent := driver.Now()
	response, err := a.link.do(encoded)
	if err != nil {
		return nil, classify(err)
	}
	a.lastResponse.Store(int64(driver.Now()))
	if response.StatusCode < http.StatusInternalServerError { // other responses may come from a load balancer
		a.clock.Observe(response.Header.Get("Date"), sent)
	}
	if response.StatusCode < http.StatusMultipleChoices {
		return response.Body, nil
	}
	defer response.Body.Close() //nolint:errcheck // read-only
	if response.StatusCode == http.StatusTooManyRequests {
		for p := range r.priority + 1 {
			a.backoffs[p].extend(response.Header)
		}
	}
	return nil, readStatus(r.verb, response)
}

// credentialFailure matches client-go's errors for a credential plugin that has failed and for an unusable token file.
var credentialFailure = regexp.MustCompile(`getting credentials: |failed to read token file|read empty token from file`)

// classify converts the error of a request that got no response.
func classify(err error) error {
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		return fmt.Errorf("%w; check the certificate authority in the kubeconfig, "+
			"or replace it with insecure-skip-tls-verify: true to skip verification", netcall.Classify(err))
	}
	if credentialFailure.MatchString(err.Error()) {
		return fmt.Errorf("%w: %w", driver.ErrDenied, err)
	}
	return netcall.Classify(err)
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
		if !retry.Sleep(ctx, delay) {
			return errThrottled
		}
	}
}
