//go:build integration

package clients_test

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
	"github.com/holdfast-go/holdfast/internal/wire"
)

// idempotencyKey tests the recipe for the Idempotency-Key header that calls once itself.
func (a *recipeApp) idempotencyKey(t *testing.T) {
	t.Run("InvalidKey", a.paymentWithInvalidKey)
	t.Run("NotJSON", a.paymentThatIsNotJSON)
	t.Run("Replay", a.replayedPayment)
	t.Run("Scope", a.separatePayments)
	t.Run("Failure", a.failedPayment)
	t.Run("LostLock", a.supersededPayment)
	t.Run("NoResult", a.paymentWithoutResult)
}

// checkout tests a guide's example of an adapter. TestIdempotencyKey tests the adapters themselves.
func (a *recipeApp) checkout(t *testing.T) {
	_, err := a.db.Exec(t.Context(),
		"CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, request_key text UNIQUE, receipt text)")
	must(t, err)
	a.wantProviderAsked(t, "/checkout", "http/", http.StatusInternalServerError, http.StatusCreated)

	// Erasing the key has the same effect as a crash between the commit and the record.
	p := newPayment()
	key := "http/" + p.user + "/" + p.key
	for i := range 2 {
		charges := len(a.callsOf("charge"))
		request := a.sendWith(t, i, http.MethodPost, "/checkout", p.header(), p.body)
		a.awaitCall(t, "charge", charges+1).result <- "receipt-1"
		request(http.StatusCreated, "receipt-1")
		a.wantNumber(t, 1, "SELECT count(*) FROM orders WHERE request_key = $1", key)
		a.forget(t, key)
	}
}

// forget erases the record of a key, so that the next request runs. A response can arrive before its lock is released,
// and without the record, that request would find the key in progress.
func (a *recipeApp) forget(t *testing.T, key string) {
	t.Helper()
	waitFor(t, "a free lock", func() bool { return len(a.daemon.inspect(t, "once/"+key).Holders) == 0 })
	a.daemon.post(t, "/v1/once/forget", fields{"key": key}, nil)
}

func (a *recipeApp) checkoutWithoutAdapter(t *testing.T) {
	a.wantProviderAsked(t, "/payments", "payments/", http.StatusServiceUnavailable, http.StatusOK)
}

// wantProviderAsked checks that an endpoint charges with the provider key, and that only a retry looks for that charge.
// The endpoint's keys begin with scope, and it answers with one of the two statuses.
func (a *recipeApp) wantProviderAsked(t *testing.T, path, scope string, failure, success int) {
	p := newPayment()
	key := providerKey(scope + p.user + "/" + p.key)
	send := func(i int) pendingRequest { return a.sendWith(t, i, http.MethodPost, path, p.header(), p.body) }
	charges, searches := len(a.callsOf("charge")), len(a.callsOf("find"))

	for i := range 2 {
		request := send(i)
		charge := a.awaitCall(t, "charge", charges+i+1)
		charge.result <- ""
		request(failure, "")
		a.wantCalls(t, "find", searches+i)
		if got := charge.query.Get("key"); got != key {
			t.Fatalf("the provider got the key %q, want %q", got, key)
		}
	}

	a.receipts.Store(key, "receipt-2")
	send(0)(success, "receipt-2")
	wantHeader(t, send(1)(success, "receipt-2"), "Idempotent-Replayed", "true")

	p.user = ""
	send(0)(http.StatusUnauthorized, "")
}

// providerKey follows the formula in docs/guides/idempotency.md.
func providerKey(onceKey string) string {
	digest := sha256.Sum256([]byte(onceKey))
	return hex.EncodeToString(digest[:])[:32]
}

// A payment is a request to that recipe's endpoint.
type payment struct{ user, key, body string }

func newPayment() payment { return payment{user: "7", key: rand.Text(), body: `{"amount":100}`} }

func (p payment) onceKey() string { return "payments/" + p.user + "/" + p.key }

func (p payment) header() http.Header {
	return http.Header{"Content-Type": {"application/json"}, "X-User": {p.user}, "Idempotency-Key": {p.key}}
}

// pay sends a payment to the ith web server. If that charges the card, it never responds, and so the test fails.
func (a *recipeApp) pay(t *testing.T, i int, p payment) pendingRequest {
	t.Helper()
	return a.sendWith(t, i, http.MethodPost, "/payments", p.header(), p.body)
}

// beginCharge is like pay, but waits until the server is charging the card.
func (a *recipeApp) beginCharge(t *testing.T, i int, p payment) (pendingRequest, serviceCall) {
	t.Helper()
	earlier := len(a.callsOf("charge"))
	request := a.pay(t, i, p)
	return request, a.awaitCall(t, "charge", earlier+1)
}

// wantCharge checks that a payment charges the card, and is not marked as a replay.
func (a *recipeApp) wantCharge(t *testing.T, i int, p payment) (receipt string) {
	t.Helper()
	receipt = rand.Text()
	request, charge := a.beginCharge(t, i, p)
	charge.result <- receipt
	wantHeader(t, request(http.StatusOK, receipt), "Idempotent-Replayed", "")
	return receipt
}

func (a *recipeApp) wantReplay(t *testing.T, i int, p payment, receipt string) {
	t.Helper()
	header := a.pay(t, i, p)(http.StatusOK, receipt)
	wantHeader(t, header, "Idempotent-Replayed", "true")
}

func wantHeader(t *testing.T, header http.Header, name, want string) {
	t.Helper()
	if got := header.Get(name); got != want {
		t.Errorf("%s = %q, want %q", name, got, want)
	}
}

func (a *recipeApp) paymentWithInvalidKey(t *testing.T) {
	p := newPayment()
	header := p.header()
	header.Del("Idempotency-Key")
	a.sendWith(t, 0, http.MethodPost, "/payments", header, p.body)(http.StatusBadRequest, "Idempotency-Key")

	valid := p.key
	for _, key := range []string{
		"", `""`, "undefined", "null", "8/" + valid, "a\t" + valid, "\xff" + valid, strings.Repeat("k", 2000),
	} {
		p.key = key
		a.pay(t, 0, p)(http.StatusBadRequest, "Idempotency-Key")
	}
}

// A framework may ignore such a body, and different orders would then look the same.
func (a *recipeApp) paymentThatIsNotJSON(t *testing.T) {
	p := newPayment()
	header := p.header()
	header.Set("Content-Type", "text/plain")
	a.sendWith(t, 0, http.MethodPost, "/payments", header, p.body)(http.StatusUnsupportedMediaType, "")
}

func (a *recipeApp) replayedPayment(t *testing.T) {
	p := newPayment()
	p.key = "0b9f6c1e-52d7-4a83-9e40-7c1d2f6a8b35"
	first, charge := a.beginCharge(t, 0, p)
	for i := range 2 { // except in PHP, the second is the process that is charging
		header := a.pay(t, i+1, p)(http.StatusConflict, "in progress")
		wantHeader(t, header, "Retry-After", "1")
	}
	charge.result <- "receipt-1"
	first(http.StatusOK, "receipt-1")
	a.wantReplay(t, 1, p, "receipt-1")

	changed := p
	changed.body = `{"amount":200}`
	a.pay(t, 1, changed)(http.StatusUnprocessableEntity, "different request")

	quoted := p
	quoted.key = `"` + p.key + `"`
	a.wantReplay(t, 0, quoted, "receipt-1")
}

func (a *recipeApp) separatePayments(t *testing.T) {
	p := newPayment()
	receipt := a.wantCharge(t, 0, p)
	a.wantCharge(t, 0, newPayment())

	otherUser := p
	otherUser.user = "8"
	a.wantCharge(t, 0, otherUser)
	a.wantReplay(t, 0, p, receipt)
}

func (a *recipeApp) failedPayment(t *testing.T) {
	p := newPayment()
	failed, charge := a.beginCharge(t, 0, p)
	charge.result <- ""
	wantHeader(t, failed(http.StatusServiceUnavailable, "same key"), "Retry-After", "1")
	a.wantCharge(t, 1, p)
}

// The provider always finds a receipt for this payment, so the first request would not charge if it asked too.
func (a *recipeApp) paymentThatProviderFinds(t *testing.T) {
	p := newPayment()
	p.user = "charged"
	p.key = "0b9f6c1e-52d7-4a83-9e40-7c1d2f6a8b35"
	const wantKey = "04933284cf82d53aa432d51cd5136dd6" // the start of the SHA-256 hash of p.onceKey()
	failed, charge := a.beginCharge(t, 0, p)
	if got := charge.query.Get("key"); got != wantKey {
		t.Errorf("the provider got the key %q, want %q", got, wantKey)
	}
	charge.result <- ""
	failed(http.StatusServiceUnavailable, "same key")
	a.pay(t, 1, p)(http.StatusOK, "earlier-receipt")
}

// The daemon rejects the first result with status 410, which must not reach the customer.
func (a *recipeApp) supersededPayment(t *testing.T) {
	p := newPayment()
	stale, charge := a.beginCharge(t, 0, p)
	lock := "once/" + p.onceKey()
	owner := a.daemon.inspect(t, lock).Holders[0].Owner
	a.daemon.post(t, "/v1/break", wire.BreakRequest{Name: lock, Owner: owner, Reason: "test"}, nil)

	receipt := a.wantCharge(t, 1, p)
	charge.result <- "stale"
	stale(http.StatusServiceUnavailable, "same key")
	a.wantReplay(t, 0, p, receipt)
}

// These conflicts can follow a charge, so they must not look like a refusal.
func (a *recipeApp) paymentWithoutResult(t *testing.T) {
	var run struct {
		Lease wire.Lease `json:"lease"`
	}
	unencodable := newPayment()
	a.daemon.post(t, "/v1/once/begin", fields{"key": unencodable.onceKey()}, &run)
	a.daemon.post(t, "/v1/once/finish", fields{"id": run.Lease.ID, "unencodable": true}, nil)
	a.pay(t, 0, unencodable)(http.StatusInternalServerError, "may have been charged")

	interrupted := newPayment()
	a.daemon.post(t, "/v1/once/begin", fields{"key": interrupted.onceKey(), "at_most_once": true}, &run)
	a.daemon.post(t, "/v1/release", fields{"id": run.Lease.ID}, nil)
	a.pay(t, 0, interrupted)(http.StatusInternalServerError, "may have been charged")
}

// A webhook and a payment whose work has run must report its result, or their senders would have it repeated. This
// takes as long as a lease needs to end.
func (a *recipeApp) unrecordedWork(t *testing.T) {
	tier.Long(t)
	earlier := len(a.callsOf("ship"))
	webhook := a.send(t, 0, http.MethodPost, "/webhooks/payment?id=8")
	shipping := a.awaitCall(t, "ship", earlier+1)
	p := newPayment()
	paying, charge := a.beginCharge(t, 1, p)

	_, err := a.db.Exec(t.Context(),
		"ALTER TABLE holdfast.holdfast_once ADD CONSTRAINT unwritable CHECK (false) NOT VALID")
	must(t, err)
	defer func() {
		_, err := a.db.Exec(t.Context(), "ALTER TABLE holdfast.holdfast_once DROP CONSTRAINT unwritable")
		must(t, err)
	}()
	for _, lock := range []string{"once/webhooks/8", "once/" + p.onceKey()} {
		owner := a.daemon.inspect(t, lock).Holders[0].Owner
		a.daemon.post(t, "/v1/break", wire.BreakRequest{Name: lock, Owner: owner, Reason: "test"}, nil)
	}
	shipping.result <- "parcel-8"
	charge.result <- "receipt-8"
	webhook(http.StatusOK, "parcel-8")
	wantHeader(t, paying(http.StatusOK, "receipt-8"), "Idempotent-Replayed", "")
}
