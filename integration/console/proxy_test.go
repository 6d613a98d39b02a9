//go:build integration

package console_test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	cdp "github.com/chromedp/chromedp"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// The console works under a sub-path, through a proxy that rewrites the Host header and adds no headers. The proxy
// has a host name other than localhost, so that the browser omits Sec-Fetch-Site.
func TestBehindProxy(t *testing.T) {
	d := startDaemon(t)
	target, err := url.Parse(d.url)
	storetest.Must(t, err)
	forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }}
	proxy := httptest.NewServer(http.StripPrefix("/locks", forward))
	t.Cleanup(proxy.Close)
	publicURL := strings.Replace(proxy.URL, "127.0.0.1", "proxy.test", 1) + "/locks"

	b := open(t, publicURL, 1280, 1000)
	b.signIn(d.adminToken)
	b.awaitText(strings.Replace(publicURL, "http", "holdfast", 1) + " run demo")
	acquire(t, d.worker(t, "web-1/checkout[841]"), "orders/1")
	b.awaitText("orders/1")
	b.visit("/lock?name=orders/1")
	b.do(cdp.Click(".break summary"), cdp.SendKeys("[name=typed]", "orders/1"), cdp.SendKeys("[name=reason]", "stuck\r"))
	b.awaitText("You broke the lock")
}

// The proxy gives each replica its own address as the Host, and sends every request to the other replica than the last.
func TestSigningOutBehindProxyHoldsOnEveryReplica(t *testing.T) {
	t.Parallel()
	d := startDaemon(t)
	replicas := []*daemon{d, startDaemon(t, "--store", d.store.URL(), "--tokens", d.tokenFile)}
	var requests atomic.Int64
	forward := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		target, _ := url.Parse(replicas[requests.Add(1)%2].url)
		r.SetURL(target)
	}}
	proxy := httptest.NewServer(http.StripPrefix("/locks", forward))
	t.Cleanup(proxy.Close)

	b := open(t, strings.Replace(proxy.URL, "127.0.0.1", "proxy.test", 1)+"/locks", 1280, 800)
	b.allowFailedRequests()
	b.signIn(d.adminToken)
	b.do(cdp.Click("#live")) // a stream's requests would change the order
	const fetchTwice = `(async () => [(await fetch("./jobs", {redirect: "manual"})).type,
		(await fetch("./jobs", {redirect: "manual"})).type])()`
	if got := b.eval(fetchTwice); got != "basic,basic" {
		t.Errorf("while signed in, the replicas respond with %s", got)
	}
	b.eval(`document.querySelector("[action$=signout]").submit()`)
	b.await(`document.querySelector("#token") && document.readyState == "complete"`)
	if got := b.eval(fetchTwice); got != "opaqueredirect,opaqueredirect" {
		t.Errorf("after signing out, the replicas respond with %s", got)
	}
}
