package console_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	cdp "github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/redis/go-redis/v9"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver"
)

const hard = "<img src=x onerror=alert(1)>/\u202egpj.exe/👩‍👩‍👧/مفتاح/"

// Every page is readable for all, in both themes, on a phone, in Chinese, and whatever a lock is called.
func TestPages(t *testing.T) {
	d := startDaemon(t)
	tool, err := testserver.Tool("node-clients/node_modules/axe-core/axe.min.js")
	if err != nil {
		t.Fatal(err)
	}
	axe, err := os.ReadFile(tool)
	if err != nil {
		t.Fatal(err)
	}
	sync, shop := d.worker(t, "wh-2/stock-sync[2213]"), d.worker(t, "web-1/checkout[841]")
	acquire(t, sync, "stock/sku-771")
	acquire(t, sync, hard+strings.Repeat("x", 512-len(hard)))
	acquire(t, sync, "exports/pdf", holdfast.Limit(4))
	go func() { _, _ = shop.Acquire(t.Context(), "stock/sku-771") }()
	for _, c := range []struct {
		width              int64
		theme, lang, color string
	}{{1280, "light", "en", "rgb(255, 255, 255)"}, {360, "dark", "zh", "rgb(17, 18, 20)"}} {
		b := open(t, d.url, c.width, 800)
		b.visit("/signin?theme=" + c.theme)
		b.visit("/signin?lang=" + c.lang)
		check := func() {
			t.Helper()
			b.eval("(() => {" + string(axe) + "})()")
			if bad := b.eval(`axe.run().then(r => r.violations.filter(v => /serious|critical/.test(v.impact))
				.map(v => v.help + ": " + v.nodes.map(n => n.html).join(" ")).join("\n"))`); bad != "" {
				t.Errorf("%s: %s", b.eval("location"), bad)
			}
			if wide := b.eval("document.documentElement.scrollWidth"); wide != fmt.Sprint(c.width) {
				t.Errorf("%s is %s wide", b.eval("location"), wide)
			}
			if color := b.eval("getComputedStyle(document.body).backgroundColor"); color != c.color {
				t.Errorf("%s is %s", b.eval("location"), color)
			}
		}
		check()
		b.signIn(d.mia)
		b.await(`document.querySelectorAll("#list tbody tr").length == 3`)
		check()
		for _, path := range []string{"overview", "once?key=payment", "log", "lock?name=nobody", "lock?name=stock/sku-771"} {
			b.visit("/" + path)
			check()
		}
		b.do(cdp.Click(".free summary"))
		check()
	}
}

// The list follows the store, but no row moves under the pointer.
func TestLive(t *testing.T) {
	d := startDaemon(t)
	b := open(t, d.url, 1280, 800)
	b.signIn(d.tom)
	b.sees("Nothing is locked.")
	b.eval(`window.names = () => [...document.querySelectorAll("#list tbody a")].map(a => a.innerText)`)
	shop, jobs := d.worker(t, "web-1/checkout[841]"), d.worker(t, "jobs-1/export[1207]")
	first := acquire(t, shop, "orders/1")
	second := acquire(t, shop, "orders/2")
	b.sees("orders/2")
	b.await(`document.querySelector("#list .held").innerText > "1"`) // it ticks
	go func() { _, _ = jobs.Acquire(t.Context(), "orders/2") }()
	b.await(`document.querySelector("#list .longest time") && names()[0] == "orders/2"`) // the longest wait comes first

	x, y := 0.0, 0.0
	place := b.eval(`(r => r.x + 9 + " " + (r.y + 9))(document.querySelector("#list tbody").getBoundingClientRect())`)
	_, _ = fmt.Sscan(place, &x, &y)
	b.do(cdp.MouseEvent("mouseMoved", x, y))
	_ = first.Release()
	acquire(t, shop, "orders/3")
	b.await(`document.querySelector("#list tr.gone .held").innerText == "gone"`)
	b.sees("1 new")
	if rows := b.eval("names()"); rows != "orders/2,orders/1" {
		t.Errorf("under the pointer: %s", rows)
	}
	b.do(cdp.MouseEvent("mouseMoved", 5, 5))
	b.await(`names() == "orders/2,orders/3"`)

	b.do(cdp.Click("#live"))
	b.sees("Paused at")
	_ = second.Release()
	acquire(t, shop, "orders/4")
	b.do(cdp.Click("#live"))
	b.sees("orders/4")
	b.sees("jobs-1/export[1207]")
}

func TestSearchByKeyboard(t *testing.T) {
	d := startDaemon(t)
	shop := d.worker(t, "web-1/checkout[841]")
	for _, name := range []string{"orders/1", "orders/2", "stock/1"} {
		acquire(t, shop, name)
	}
	b := open(t, d.url, 1280, 800)
	b.signIn(d.tom)
	b.sees("stock/1")
	b.do(cdp.KeyEvent("/"))
	b.await(`document.activeElement.name == "q"`)
	b.do(cdp.SetValue("[name=q]", ""), cdp.KeyEvent("orders")) // a real key would not have typed the slash
	b.await(`document.querySelectorAll("#list tbody tr").length == 2 && location.search.includes("q=orders")`)
	acquire(t, shop, "orders/3")
	acquire(t, shop, "stock/2")
	b.sees("orders/3")
	if strings.Contains(b.eval("document.body.innerText"), "stock/") {
		t.Error("the stream does not know what is searched for")
	}
	b.do(cdp.KeyEvent(kb.Escape))
	b.sees("stock/2")
	b.do(cdp.KeyEvent("nobody"))
	b.sees("Nothing matches “nobody” now.")
	b.do(cdp.KeyEvent(kb.Escape))
	b.sees("stock/2")
	for b.eval(`document.activeElement.closest("#list tbody") != null`) != "true" {
		b.do(cdp.KeyEvent(kb.Tab))
	}
	b.do(cdp.KeyEvent(kb.Enter))
	b.await(`location.pathname == "/lock"`)
}

func TestFree(t *testing.T) {
	d := startDaemon(t)
	sync, shop := d.worker(t, "wh-2/stock-sync[2213]"), d.worker(t, "web-1/checkout[841]")
	hung := acquire(t, sync, "stock/sku-771")
	got := make(chan *holdfast.Lease)
	go func() {
		lease, _ := shop.Acquire(t.Context(), "stock/sku-771")
		got <- lease
	}()
	viewer := open(t, d.url, 1280, 1000)
	viewer.signIn(d.tom)
	viewer.visit("/lock?name=stock/sku-771")
	viewer.sees("An admin can free it.")
	b := open(t, d.url, 1280, 1000)
	b.signIn(d.mia)
	b.visit("/lock?name=stock/sku-771")
	b.sees("1 waits, for")
	b.do(cdp.Focus(".free summary"), cdp.KeyEvent(kb.Enter))
	b.await(`document.activeElement.name == "typed"`)
	b.do(cdp.KeyEvent("stock\tsync hangs\r"))
	b.sees("That is not the name.")
	b.await(`document.activeElement.name == "typed"`)

	// The viewer may not, even with the admin's form.
	form := b.eval(`new URLSearchParams(new FormData(document.querySelector(".free form")))`)
	post := `fetch(location, {method: "POST", body: new URLSearchParams(%q)}).then(r => r.status)`
	status := viewer.eval(fmt.Sprintf(post, form))
	if status != "403" || hung.Context().Err() != nil {
		t.Errorf("a viewer frees a lock: %s", status)
	}

	b.do(cdp.KeyEvent("a", cdp.KeyModifiers(cdp.ModifierCtrl)), cdp.KeyEvent("stock/sku-771\r"))
	b.sees("You freed it at")
	b.await(`document.activeElement.id == "freed"`)
	if lease := <-got; lease == nil {
		t.Fatal("the waiter did not get it")
	}
	b.sees("web-1/checkout has held it for")
	viewer.sees("web-1/checkout has held it for")
	b.visit("/log")
	b.sees("sync hangs")
}

// A page survives its daemon and its store.
func TestOutages(t *testing.T) {
	d := startDaemon(t)
	shop := d.worker(t, "web-1/checkout[841]")
	acquire(t, shop, "orders/1")
	b := open(t, d.url, 1280, 800)
	b.signIn(d.tom)
	b.sees("orders/1")
	d.store.Signal(syscall.SIGSTOP)
	b.sees("Nobody can take or renew a lock.")
	d.store.Signal(syscall.SIGCONT)
	b.sees("All is well")
	d.Kill()
	b.sees("No connection since")
	acquire(t, shop, "orders/2")
	if err := d.launch(); err != nil {
		t.Fatal(err)
	}
	b.sees("orders/2")
	b.await(`document.querySelector("#live").innerText == "Live"`)
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, text := range b.wrong {
		if !strings.Contains(text, "ERR_") && !strings.Contains(text, "htmx:sse:error") {
			t.Error(text)
		}
	}
	b.wrong = nil
}

// manyLocks starts a daemon with 200,000 locks, and opens its console.
func manyLocks(t testing.TB) *tab {
	t.Helper()
	address := testserver.Addr(testserver.FreePort())
	d := startDaemon(t, "--store", "memory://", "--ttl", "1h", "--max-locks", "1000000", "--redis-listen", address)
	client := redis.NewClient(&redis.Options{Addr: address, Password: d.mia, ReadTimeout: -1})
	conn := client.Conn() // has the locks
	t.Cleanup(func() { _ = errors.Join(conn.Close(), client.Close()) })
	for i := range 200 {
		_, err := conn.Pipelined(t.Context(), func(p redis.Pipeliner) error {
			for j := range 1000 {
				p.Do(t.Context(), "LOCK", fmt.Sprintf("many/%d", 1000*i+j))
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	b := open(t, d.url, 1280, 800)
	b.signIn(d.tom)
	b.sees("1–50 of 200,000 locks")
	return b
}

// 200,000 locks are no reason to wait.
func TestManyLocks(t *testing.T) {
	b := manyLocks(t)
	b.do(cdp.SendKeys("[name=q]", "/199999"))
	b.sees("1 lock")
}

func BenchmarkFirstPaint(b *testing.B) {
	tab, sum := manyLocks(b), 0.0
	for b.Loop() {
		tab.visit("/")
		tab.await(`performance.getEntriesByName("first-contentful-paint").length`)
		ms := 0.0
		_, _ = fmt.Sscan(tab.eval(`performance.getEntriesByName("first-contentful-paint")[0].startTime`), &ms)
		sum += ms
	}
	b.ReportMetric(sum/float64(b.N), "ms/paint")
}
