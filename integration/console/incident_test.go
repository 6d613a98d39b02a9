//go:build integration

package console_test

import (
	"os/exec"
	"strings"
	"testing"

	cdp "github.com/chromedp/chromedp"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/internal/runrecord"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

func (d *daemon) redis(t *testing.T, args ...string) {
	t.Helper()
	_, err := d.store.Do(args...)
	storetest.Must(t, err)
}

func (d *daemon) wantMetric(t *testing.T, line string) {
	t.Helper()
	metrics, err := exec.Command("curl", "-sf", "--oauth2-bearer", d.viewerToken, d.url+"/metrics").Output()
	if err != nil || !strings.Contains(string(metrics), "\n"+line+"\n") {
		t.Errorf("the metrics lack %q (error: %v)", line, err)
	}
}

func TestEvictionIsNoticedAndSoIsItsCure(t *testing.T) {
	t.Parallel()
	d := startDaemon(t)
	b := open(t, d.url, 1280, 800)
	b.signIn(d.viewerToken)
	d.redis(t, "CONFIG", "SET", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru")
	b.awaitText("allkeys-lru")
	b.awaitText("Redis unsafe")
	d.wantMetric(t, "holdfast_store_unsafe 1")
	d.redis(t, "CONFIG", "SET", "maxmemory-policy", "noeviction")
	b.awaitText("No problems found")
	d.wantMetric(t, "holdfast_store_unsafe 0")
}

func TestWaitThroughARestartIsALowerBound(t *testing.T) {
	t.Parallel()
	d := startDaemon(t)
	holder := d.worker(t, "wh-2/stock-sync[2213]")
	acquire(t, holder, "stock/sku-771")
	waiter, err := daemonlock.Open(t.Context(), strings.Replace(d.url, "http://", "holdfast://:"+d.adminToken+"@", 1), nil)
	storetest.Must(t, err)
	t.Cleanup(func() { _ = waiter.Close() })
	enqueue(t, waiter, "stock/sku-771")
	b := open(t, d.url, 1280, 800)
	b.allowFailedRequests()
	b.signIn(d.viewerToken)
	b.await(`document.querySelector("#list td.longest time")`)
	d.Kill()
	storetest.Must(t, testserver.WaitFor("the queue entry to expire", func() bool {
		lock, err := holder.Inspect(t.Context(), "stock/sku-771")
		return err == nil && len(lock.Waiters) == 0
	}))
	storetest.Must(t, d.launch())
	b.awaitText("A wait may be longer than shown")
	b.await(`document.querySelector("#list td.longest").innerText.startsWith("at least")`)
}

func TestCorruptRecordsAreShown(t *testing.T) {
	t.Parallel()
	d := startDaemon(t)
	d.redis(t, "SET", "holdfast:result:"+format.AuxLockName(runrecord.JobPrefix+"report", "job"), `{"version":1,"na`)
	d.redis(t, "SET", "holdfast:result:once/payment", "garbage")
	b := open(t, d.url, 1280, 800)
	b.signIn(d.viewerToken)
	b.awaitText("Its record is corrupt")
	b.visit("/jobs/")
	b.await(`document.querySelector("#list td.state").innerText == "corrupt"`)
	b.visit("/once")
	b.await(`document.querySelector("#list td.until").innerText == "no expiry"`)
}

func TestLoginsOnTwoPortsBothHold(t *testing.T) {
	t.Parallel()
	first, second := startDaemon(t), startDaemon(t)
	b := open(t, first.url, 1280, 800)
	b.signIn(first.adminToken)
	other := openIn(b.ctx, t, second.url, 1280, 800)
	other.signIn(second.viewerToken)
	b.visit("/jobs")
	b.awaitText("mia")
	other.visit("/jobs")
	other.awaitText("tom")
}

func TestChangeOfLanguageKeepsThePageAndReachesOtherTabs(t *testing.T) {
	t.Parallel()
	d := startDaemon(t)
	b := open(t, d.url, 1280, 800)
	b.allowFailedRequests()
	b.visit("/jobs")
	b.visit("/jobs") // the first page reloads once
	b.do(cdp.SendKeys("#token", "wrong\r"))
	b.awaitText("Invalid access token.")
	b.eval(`document.querySelector("a[lang=zh-Hans]").click()`)
	b.awaitText("访问令牌")
	b.do(cdp.SendKeys("#token", d.viewerToken+"\r"))
	b.await(`location.pathname == "/jobs" && document.readyState == "complete"`)

	other := openIn(b.ctx, t, d.url, 1280, 800)
	other.allowFailedRequests()
	other.visit("/log?lang=en")
	b.await(`document.querySelector("h1").innerText == "Jobs"`)
}
