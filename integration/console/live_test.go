//go:build integration

package console_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"regexp"
	"testing"

	cdp "github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// onEveryScreen runs a test on a desktop and at a phone's width.
func onEveryScreen(t *testing.T, test func(t *testing.T, width int64)) {
	t.Helper()
	for _, width := range []int64{1280, 360} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			t.Parallel()
			test(t, width)
		})
	}
}

func (b *tab) awaitDisconnected() {
	b.Helper()
	b.awaitText("Disconnected since")
	b.awaitText("This page may be out of date")
	if b.eval(`document.body.innerText.includes("healthy")`) == "true" {
		b.Error("a disconnected page reports on the store's health")
	}
	if b.eval(`document.documentElement.scrollWidth > innerWidth`) == "true" {
		b.Error("the page is wider than the window")
	}
}

func TestRowsUnderThePointerSayWhatTheStoreSaid(t *testing.T) {
	onEveryScreen(t, func(t *testing.T, width int64) {
		d := startDaemon(t)
		shop := d.worker(t, "web-1/checkout[841]")
		for i := range 60 {
			acquire(t, shop, fmt.Sprint("orders/", 10+i))
		}
		b := open(t, d.url, width, 800)
		b.signIn(d.viewerToken)
		b.visit("/?sort=name")
		b.awaitText("1–50 of 60 locks")
		b.eval(`window.names = () => [...document.querySelectorAll("#list tbody a")].map(a => a.innerText)`)
		b.restPointerOnList()

		acquire(t, shop, "accounts/1") // pushes orders/59 to the next page
		b.await(`names()[0] == "accounts/1" && names().length == 50 && names()[49] == "orders/58"`)
		b.do(cdp.SendKeys("[name=q]", "orders/69 "))
		b.await(`names() == "orders/69"`)

		b.do(cdp.Click(".menu summary"), cdp.Click(`[href$="theme=dark"]`))
		b.await(`document.documentElement.matches(".dark") && document.querySelector("[name=q]").value == "orders/69"`)
	})
}

func TestResumingNoticesWhatHappenedInThePause(t *testing.T) {
	onEveryScreen(t, func(t *testing.T, width int64) {
		d := startDaemon(t)
		b := open(t, d.url, width, 800)
		b.allowFailedRequests()
		b.signIn(d.viewerToken)
		b.awaitLive()

		b.do(cdp.Click("#live"))
		d.Kill()
		b.do(cdp.Click("#live"))
		b.awaitDisconnected()
		storetest.Must(t, d.launch())
		acquire(t, d.worker(t, "web-1/checkout[841]"), "orders/1")
		b.awaitText("orders/1")
		b.awaitLive()

		b.do(cdp.Click("#live"))
		d.Kill()
		tokens, err := os.ReadFile(d.tokenFile)
		storetest.Must(t, err)
		storetest.Must(t, os.WriteFile(d.tokenFile, regexp.MustCompile(`(?m)^.*\btom\b.*$`).ReplaceAll(tokens, nil), 0o600))
		storetest.Must(t, d.launch())
		b.do(cdp.Click("#live"))
		b.awaitText("Your session has ended.")
	})
}

func TestPageBeyondTheLimitSaysSoAndRecovers(t *testing.T) {
	onEveryScreen(t, func(t *testing.T, width int64) {
		d := startDaemon(t, "--max-streams", "1")
		first, second := open(t, d.url, width, 800), open(t, d.url, width, 800)
		first.allowFailedRequests() // the stream of its previous page may still count
		second.allowFailedRequests()
		first.signIn(d.viewerToken)
		first.awaitLive()
		second.signIn(d.viewerToken)
		second.awaitDisconnected()
		second.awaitText("max-streams")
		first.do(cdp.Click("#live"))
		second.awaitLive()
	})
}

func TestFrozenDaemonIsNoticed(t *testing.T) {
	onEveryScreen(t, func(t *testing.T, width int64) {
		d := startDaemon(t)
		b := open(t, d.url, width, 800)
		b.signIn(d.viewerToken)
		b.awaitLive()
		resume := d.Pause()
		b.awaitDisconnected()
		resume()
		b.awaitLive()
		b.awaitText("Redis healthy")
	})
}

// The sign-out reaches another replica than the one that serves the streams.
func TestSigningOutEndsOtherTabs(t *testing.T) {
	onEveryScreen(t, func(t *testing.T, width int64) {
		d := startDaemon(t)
		replica := startDaemon(t, "--store", d.store.URL(), "--tokens", d.tokenFile)
		balancer := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
			target, _ := url.Parse(d.url)
			if r.In.Method == http.MethodPost {
				target, _ = url.Parse(replica.url)
			}
			r.SetURL(target)
		}})
		t.Cleanup(balancer.Close)

		b := open(t, balancer.URL, width, 800)
		b.allowFailedRequests()
		b.signIn(d.viewerToken)
		other := openIn(b.ctx, t, balancer.URL, width, 800)
		other.allowFailedRequests()
		other.visit("/jobs")
		other.awaitLive()
		b.eval(`document.querySelector("[action$=signout]").submit()`)
		other.await(`document.querySelector("#token") && !document.body.innerText.includes("session has ended")`)

		b.signIn(d.adminToken)
		other.await(`location.pathname == "/jobs" && document.querySelector(".menu").innerText.includes("mia")`)
	})
}

func TestEveryRowShowsTheFocus(t *testing.T) {
	d := startDaemon(t)
	locks := d.worker(t, "web-1/checkout[841]")
	acquire(t, locks, "orders/1")
	recordJobs(t, locks)
	recordIncidents(t, locks)
	startRun(t, locks, "payments/1")
	onEveryScreen(t, func(t *testing.T, width int64) {
		b := open(t, d.url, width, 800)
		b.signIn(d.viewerToken)
		for _, path := range []string{"/", "/jobs", "/once", "/log", "/overview"} {
			b.visit(path)
			b.await(`document.querySelector("td a")`)
			for b.eval(`document.activeElement.matches("td a")`) != "true" {
				b.do(cdp.KeyEvent(kb.Tab))
			}
			// Chromium draws no outline around an inline element that contains only a block.
			const hasRing = `(s => s.display != "inline" && s.outlineStyle == "solid")(getComputedStyle(document.activeElement))`
			if b.eval(hasRing) != "true" {
				t.Errorf("%s: the focused link has no ring", path)
			}
		}
	})
}

func TestFailedBreakShowsItsError(t *testing.T) {
	onEveryScreen(t, func(t *testing.T, width int64) {
		d := startDaemon(t)
		acquire(t, d.worker(t, "web-1/checkout[841]"), "orders/1")
		b := open(t, d.url, width, 500)
		b.allowFailedRequests()
		b.signIn(d.adminToken)
		b.visit("/lock?name=orders/1#holders")
		b.do(cdp.Click(".break summary"), cdp.SendKeys("[name=typed]", "orders/1"), cdp.SendKeys("[name=reason]", "stuck"))
		defer d.store.Pause()()
		b.do(cdp.KeyEvent(kb.Enter))
		b.awaitText("the outcome is unknown")
		b.awaitLive() // the first update has not moved the page either
		const inView = `(r => r.top >= 0 && r.bottom <= innerHeight)(
			document.querySelector("#error").getBoundingClientRect())`
		if b.eval(inView) != "true" || b.eval("document.activeElement.id") != "error" {
			t.Errorf("the error is out of view or has no focus; the page is scrolled by %s px", b.eval("scrollY"))
		}
	})
}

func TestFormThatLosesItsHolderSaysSo(t *testing.T) {
	d := startDaemon(t)
	var last *holdfast.Lease
	for i := range 8 {
		last = acquire(t, d.worker(t, fmt.Sprintf("web-%d/app[1]", i)), "pool", holdfast.Limit(8))
	}
	b := open(t, d.url, 360, 600)
	b.signIn(d.adminToken)
	b.visit("/lock?name=pool")
	b.awaitLive()
	b.do(cdp.Click("#holders section:last-child .break summary"))
	storetest.Must(t, last.Release())
	b.await(`document.activeElement.id == "changed" && document.activeElement.getBoundingClientRect().top >= 0`)
}

func TestLongNamesAndLabelsAreShownWhole(t *testing.T) {
	const pod = "checkout-service-production-europe-west-7d9f8b6c5d-x2k9p/checkout-worker[1]"
	const name = "tenants/0b9f6c1e-52d7-4a83-9e40-7c1d2f6a8b35/orders/1b9f6c1e-52d7-4a83-9e40-7c1d2f6a8b35/stock"
	d := startDaemon(t)
	acquire(t, d.worker(t, pod), name)
	enqueue(t, d.worker(t, "b-"+pod), name)
	onEveryScreen(t, func(t *testing.T, width int64) {
		b := open(t, d.url, width, 800)
		b.signIn(d.adminToken)
		for _, path := range []string{"/", "/overview", "/lock?name=" + name} {
			b.visit(path)
			b.await(`document.querySelector("td .name, #queue td")`)
			const clipped = `[...document.querySelectorAll("html, td, dd, .name")]
				.filter(e => e.scrollWidth > e.clientWidth + 1 && e.checkVisibility()).map(e => e.innerText)`
			if text := b.eval(clipped); text != "" {
				t.Errorf("%s: not shown whole: %s", path, text)
			}
		}
	})
}
