package server

import "testing"

const recoverableLock = `{"name":"shop/1","label":"web1 (recoverable a1)"}`

func TestRecoverReturnsTheLease(t *testing.T) {
	for _, opts := range []*Options{nil, tenants()} {
		a, b := newReplicas(t, opts)
		if opts != nil {
			a = a.as("shop")
			b = b.as("shop")
		}
		granted := a.post(200, "/v1/acquire", recoverableLock)
		b.post(410, "/v1/recover", `{"name":"shop/1","tag":"a"}`)
		equal(t, "token", b.post(200, "/v1/recover", `{"name":"shop/1"}`).Token, granted.Token)
		recovered := b.post(200, "/v1/recover", `{"name":"shop/1","tag":"a1"}`)
		b.post(204, "/v1/release", `{"id":%q,"delay_ms":60000}`, recovered.ID)
		a.post(410, "/v1/renew", `{"id":%q}`, granted.ID)
		b.post(410, "/v1/recover", `{"name":"shop/1"}`)
	}
}

func TestRecoverRequiresConsentAndTheSameAccessToken(t *testing.T) {
	d := newDaemon(t, newStore(), tenants())
	shop, admin := d.as("shop"), d.as("admin")
	shop.post(200, "/v1/acquire", recoverableLock)
	d.as("bank").post(403, "/v1/recover", `{"name":"shop/1"}`)
	d.as("viewer").post(403, "/v1/recover", `{"name":"shop/1"}`)
	admin.post(410, "/v1/recover", `{"name":"shop/1"}`) // it has to use /v1/break, which is audited

	shop.post(200, "/v1/acquire", `{"name":"shop/2","label":"web1"}`)
	shop.post(410, "/v1/recover", `{"name":"shop/2"}`)

	admin.post(200, "/v1/acquire", `{"name":"shop/3","label":"web1 (recoverable a1) (access token shop)"}`)
	shop.post(410, "/v1/recover", `{"name":"shop/3"}`)
}

func TestRecoverFindsTheGrantingDaemon(t *testing.T) {
	store := sessionBound(newStore())
	granting, other := newDaemon(t, store, nil), newDaemon(t, store, nil)
	granting.post(200, "/v1/acquire", recoverableLock)
	other.post(421, "/v1/recover", `{"name":"shop/1"}`)
	lease := granting.post(200, "/v1/recover", `{"name":"shop/1"}`)
	other.post(421, "/v1/release", `{"id":%q}`, lease.ID)
	granting.post(204, "/v1/release", `{"id":%q}`, lease.ID)
	other.post(410, "/v1/recover", `{"name":"shop/1"}`)
}
