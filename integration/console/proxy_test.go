//go:build integration

package console_test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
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
