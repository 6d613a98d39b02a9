//go:build integration

package kubelock

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/util/flowcontrol"

	"github.com/holdfast-go/holdfast/driver"
)

func requestCounts(e *env) {
	holder, waiter := e.client(), e.client()
	e.must(holder.release(holder.hold("job", longTTL)))
	holderSent, waiterSent := holder.logRequests(), waiter.logRequests()
	h := holder.hold("job", longTTL)
	e.must(holder.renew(h))
	e.must(holder.release(h))
	if got, want := holderSent(), "GET POST GET PATCH PATCH PATCH DELETE"; got != want {
		e.Errorf("acquire, renew and release sent %s, want %s", got, want)
	}
	h = holder.hold("job", longTTL)
	e.wantError(waiter.try("job"), driver.ErrHeld, "web-1")
	granted := waiter.wait(newRequest("job", 1, longTTL))
	holder.awaitWaiters("job", 1)
	e.must(holder.release(h))
	granted()
	if got, want := waiterSent(), "GET GET PATCH PATCH GET"; got != want {
		e.Errorf("a failed attempt and a wait sent %s, want %s", got, want)
	}
}

func waitersShareRequests(e *env) {
	const waiters, ttl = 10, 2 * shortTTL
	holder, waiter := e.client(), e.client()
	holder.hold("job", longTTL)
	for range waiters {
		waiter.wait(newRequest("job", 1, ttl))
	}
	holder.awaitWaiters("job", waiters)
	start, sent := time.Now(), waiter.logRequests()
	<-time.After(ttl / 2)
	if requests := strings.Fields(sent()); len(requests) > 2+int(time.Since(start)/(ttl/3)) {
		e.Errorf("sent %v in %v, want one request every %v", requests, time.Since(start), ttl/3)
	}
}

// The slow client loses every race: before each of its requests, other contenders arrive, renew and leave.
func slowClientIsNeverStarved(e *env) {
	config := configOf(e.user)
	config.RateLimiter, config.Timeout = flowcontrol.NewFakeNeverRateLimiter(), time.Nanosecond
	slow, fast := e.clientWith(config), e.client()
	reader := fast.mustAcquire(newRequest("job", -1, longTTL))
	interfere := func() {
		previous := reader
		reader = fast.mustAcquire(newRequest("job", -1, longTTL))
		e.must(fast.release(previous))
		fast.hold("other/"+reader.Owner, longTTL) // raises the counter
	}
	requests := 0
	slow.intercept(func(r *http.Request, next roundTripper) (*http.Response, error) {
		requests++
		interfere()
		e.must(fast.renew(reader))
		return next(r)
	})
	slow.hold("new", longTTL)
	h := slow.mustAcquire(newRequest("job", -1, longTTL))

	requests = 0
	e.must(slow.renew(h))
	waiters := 0
	interfere = func() {
		waiters++
		fast.wait(newRequest("job", 1, longTTL))
		fast.awaitWaiters("job", waiters)
	}
	e.must(slow.renew(h))
	e.must(slow.renew(h))
	if requests != 3 {
		e.Errorf("3 renewals took %d requests", requests)
	}
	e.must(slow.release(h))
}

func lateAcquireIsHarmless(e *env) {
	c := e.client()
	for _, write := range []struct{ method, text string }{
		{http.MethodPost, entryPrefix}, {http.MethodPatch, "expiry-"}, {http.MethodPatch, "/metadata/uid"},
	} {
		r := newRequest("job", -1, longTTL)
		deliver := c.withhold(write.method, write.text)
		_, err := c.Acquire(e.Context(), r)
		e.wantError(err, driver.ErrUnavailable, "withheld")
		c.mustAcquire(r)
		c.mustAcquire(newRequest("job", -1, longTTL))
		e.wantNoEffect(deliver)
	}
}

func (e *env) wantNoEffect(deliver func()) {
	e.Helper()
	before := e.leases()
	deliver()
	if !reflect.DeepEqual(before, e.leases()) {
		e.Error("the late request changed a Lease")
	}
}

// A request to create the Lease arrives after another client has created, used and deleted it.
func lateCreateGetsNewToken(e *env) {
	c, r := e.client(), newRequest("job", 1, longTTL)
	deliver := c.withhold(http.MethodPost, "")
	_, err := c.Acquire(e.Context(), r)
	e.wantError(err, driver.ErrUnavailable, "withheld")
	other := c.hold("job", longTTL)
	e.must(c.release(other))
	deliver()
	if h := c.mustAcquire(r); h.Token <= other.Token {
		e.Errorf("token %d follows %d", h.Token, other.Token)
	}
}

func lateRenewalIsHarmless(e *env) {
	c := e.client()
	h := c.hold("job", longTTL)
	withholdRenewal := func() func() {
		defer func() { e.wantError(c.renew(h), driver.ErrUnavailable, "withheld") }()
		return c.withhold(http.MethodPatch, "")
	}
	withholdRenewal()() // takes effect without the client's knowledge
	beforeLongerRenewal := withholdRenewal()
	h.TTL = time.Hour
	e.must(c.renew(h))
	e.wantNoEffect(beforeLongerRenewal)
	beforeRelease := withholdRenewal()
	e.must(c.release(h))
	e.wantNoEffect(beforeRelease)
}

func lateReleaseIsHarmless(e *env) {
	c := e.client()
	for _, method := range []string{http.MethodDelete, http.MethodPatch} {
		h := c.mustAcquire(newRequest("job", -1, longTTL))
		deliver := c.withhold(method, "")
		e.wantError(c.release(h), driver.ErrUnavailable, "withheld")
		e.must(c.release(h))
		c.mustAcquire(&h.Request)
		e.wantNoEffect(deliver)
	}
}

// The contender believes that the hold has expired, but a renewal reaches the server before its removal does.
func renewalBeatsRemoval(e *env) {
	holder, contender := e.client(), e.client()
	contender.cancel() // no sweep must run while two clocks are wrong
	contender.wg.Wait()
	h := holder.hold("job", longTTL)
	contender.skew.Store(int64(time.Hour))
	e.serverSkew.Store(int64(time.Hour))
	deliver := contender.withhold(http.MethodPatch, "remove")
	e.wantError(contender.try("job"), driver.ErrUnavailable, "withheld")
	e.must(holder.renew(h))
	e.wantNoEffect(deliver)
}

// A single attempt finds its owner queued by another client. That client gets the lock just before the entry would
// have been withdrawn.
func failedAttemptSparesGrant(e *env) {
	c, retrier := e.client(), e.client()
	first, r := c.hold("job", longTTL), newRequest("job", 1, longTTL)
	retry := *r
	granted := c.wait(r)
	c.awaitWaiters("job", 1)
	deliver := retrier.withhold(http.MethodPatch, "remove")
	_, err := retrier.Acquire(e.Context(), &retry)
	e.wantError(err, driver.ErrUnavailable, "withheld")
	e.must(c.release(first))
	granted()
	e.wantNoEffect(deliver)
}

// A waiter is granted the lock and removed again while its watch lags. It gets back into the queue, either by itself
// or because a proxy repeats its first write. The watch then reports the old grant.
func staleGrantIsIgnored(e *env) {
	for _, how := range []string{"rejoined", "duplicated"} {
		e.run(how, func(e *env) {
			other, waiter := e.client(), e.client()
			events, watch := io.Pipe()
			defer watch.Close()
			var paused sync.Mutex
			firstWrite := make(chan json.RawMessage, 1)
			var once sync.Once
			waiter.intercept(func(r *http.Request, next roundTripper) (*http.Response, error) {
				if r.URL.Query().Has("watch") {
					return &http.Response{StatusCode: http.StatusOK, Body: events}, nil
				}
				if r.Method == http.MethodPatch {
					body, _ := r.GetBody()
					data, _ := io.ReadAll(body)
					once.Do(func() { firstWrite <- data })
				}
				paused.Lock()
				defer paused.Unlock()
				return next(r)
			})
			first, r := other.hold("job", longTTL), newRequest("job", 1, 3*shortTTL)
			granted := waiter.wait(r)
			other.awaitWaiters("job", 1)

			paused.Lock()
			resume := sync.OnceFunc(paused.Unlock)
			defer resume()
			e.must(other.release(first))
			stale := e.leases()[leaseName("job")]
			e.must(other.release(&driver.Hold{Request: *r}))
			second := other.hold("job", longTTL)
			if how == "duplicated" {
				e.must(other.api.do(e.Context(), &request{verb: "patch", name: leaseName("job"), body: <-firstWrite}, nil))
			}
			resume()
			other.awaitWaiters("job", 1)

			e.must(json.NewEncoder(watch).Encode(map[string]any{"type": "MODIFIED", "object": stale}))
			e.must(other.release(second))
			if h := granted(); h.Token <= second.Token {
				e.Errorf("token %d follows %d", h.Token, second.Token)
			}
		})
	}
}

// The API server queues all of a user's requests together, so a burst of acquisitions would delay its renewals.
func burstIsLimited(e *env) {
	const maxAcquisitions = slots / 2
	c := e.client()
	h := c.hold("job", longTTL)
	var inFlight atomic.Int64
	blocked, unblock := context.WithCancel(e.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer unblock()
	c.intercept(func(r *http.Request, next roundTripper) (*http.Response, error) {
		if strings.Contains(r.URL.Path, "burst") {
			inFlight.Add(1)
			<-blocked.Done()
		}
		return next(r)
	})
	for i := range 3 * maxAcquisitions {
		wg.Go(func() { _, _ = c.Acquire(blocked, newRequest(fmt.Sprint("burst", i), 1, longTTL)) })
	}
	e.eventually("the burst", func() bool { return inFlight.Load() >= maxAcquisitions })
	e.must(c.renew(h))
	e.must(c.release(h))
	if n := inFlight.Load(); n != maxAcquisitions {
		e.Errorf("%d requests are in flight, want %d", n, maxAcquisitions)
	}
	unblock()
	c.hold("job", longTTL)
}
