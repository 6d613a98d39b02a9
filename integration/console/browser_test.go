// Package console_test reads and uses the daemon's web console in a real browser.
package console_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	cdp "github.com/chromedp/chromedp"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
	"github.com/holdfast-go/holdfast/store/redislock"
)

var (
	browser context.Context
	binary  string // of the daemon
)

func TestMain(m *testing.M) {
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "console")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "holdfastd")
	build := exec.Command("go", "build", "-C", "../../cmd", "-o", binary, "./holdfastd")
	if out, err := build.CombinedOutput(); err != nil {
		panic(fmt.Sprintf("%v: %s", err, out))
	}
	options := append(cdp.DefaultExecAllocatorOptions[:], cdp.NoSandbox, cdp.Env("TZ=UTC"))
	allocator, cancel := cdp.NewExecAllocator(context.Background(), options...)
	defer cancel()
	browser, cancel = cdp.NewContext(allocator)
	defer cancel()
	if err := cdp.Do(browser); err != nil {
		panic(err)
	}
	code := m.Run()
	_ = cdp.Cancel(browser)
	return code
}

// daemon serves the console of a store of its own, to mia, who is an admin, and to tom, who may look.
type daemon struct {
	*testserver.Process
	store         *redistest.Server
	url, mia, tom string // the last two are tokens
	launch        func() error
}

func startDaemon(t testing.TB, args ...string) *daemon {
	t.Helper()
	store, err := redistest.Start()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(store.Close)
	d := &daemon{store: store, Process: &testserver.Process{Log: filepath.Join(t.TempDir(), "log")}}
	lines := ""
	token := func(args ...string) string {
		var line, told strings.Builder
		cmd := exec.Command(binary, append([]string{"token"}, args...)...)
		cmd.Stdout, cmd.Stderr = &line, &told
		if err := cmd.Run(); err != nil {
			t.Fatal(err)
		}
		lines += line.String()
		return strings.Fields(told.String())[5]
	}
	d.mia, d.tom = token("mia", "--role", "admin"), token("tom", "--role", "viewer")
	file, address := filepath.Join(t.TempDir(), "tokens"), testserver.Addr(testserver.FreePort())
	if err := os.WriteFile(file, []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	d.url = "http://" + address
	d.launch = func() error {
		own := []string{"--store", store.URL(), "--listen", address, "--tokens", file}
		err := d.Start(exec.Command(binary, append(own, args...)...))
		return errors.Join(err, d.WaitReady(func() bool {
			return exec.Command("curl", "-sf", d.url+"/healthz").Run() == nil
		}))
	}
	if err := d.launch(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Kill)
	return d
}

// worker is a program of the shop, with its own connection to the store.
func (d *daemon) worker(t *testing.T, label string) *holdfast.Client {
	t.Helper()
	locks, err := redislock.Open(t.Context(), d.store.URL(), &holdfast.Options{Label: label})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = locks.Close() })
	return locks
}

func acquire(t *testing.T, locks *holdfast.Client, name string, o ...holdfast.AcquireOption) *holdfast.Lease {
	t.Helper()
	lease, err := locks.Acquire(t.Context(), name, o...)
	if err != nil {
		t.Fatal(err)
	}
	return lease
}

// tab is a window of its own, with its own cookies. What goes wrong in it fails the test.
type tab struct {
	testing.TB
	ctx context.Context
	url string

	mu    sync.Mutex
	wrong []string
}

func open(t testing.TB, url string, width, height int64) *tab {
	t.Helper()
	ctx, cancel := cdp.NewContext(browser, cdp.WithNewBrowserContext())
	b := &tab{TB: t, ctx: ctx, url: url}
	if err := cdp.Do(ctx, cdp.EmulateViewport(width, height)); err != nil { // the first action's ctx is that of the tab
		t.Fatal(err)
	}
	messages, requests := cdp.Console(ctx), cdp.Events(ctx, network.RequestWillBeSent)
	go func() {
		for m, err := range messages {
			refused := strings.Contains(m.Text, "status of 403") || strings.Contains(m.Text, "status of 422") // as it should
			if err == nil && !refused && slices.Contains([]string{"error", "warning", "exception"}, string(m.Type)) {
				b.note(string(m.Type) + ": " + m.Text)
			}
		}
	}()
	go func() {
		for r, err := range requests {
			if err == nil && !strings.HasPrefix(r.Request.URL, url+"/") && !strings.HasPrefix(r.Request.URL, "data:") {
				b.note("a request to " + r.Request.URL)
			}
		}
	}()
	t.Cleanup(func() {
		cancel()
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, text := range b.wrong {
			t.Error(text)
		}
	})
	return b
}

func (b *tab) note(text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.wrong = append(b.wrong, text)
}

func (b *tab) do(steps ...cdp.Action[cdp.Void]) {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, testserver.WaitTimeout)
	defer cancel()
	if err := cdp.Do(ctx, steps...); err != nil {
		b.Fatal(err)
	}
}

func (b *tab) visit(path string) {
	b.Helper()
	b.do(cdp.Navigate(b.url + path))
}

func (b *tab) eval(script string) string {
	b.Helper()
	text, err := cdp.Run(b.ctx, cdp.Evaluate[string]("Promise.resolve("+script+").then(String)", cdp.EvalAwaitPromise))
	if err != nil {
		b.Fatal(script, ": ", err)
	}
	return text
}

// await waits until a script gives true.
func (b *tab) await(script string) {
	b.Helper()
	for end := time.Now().Add(testserver.WaitTimeout); time.Now().Before(end); <-time.After(20 * time.Millisecond) {
		if ok, err := cdp.Run(b.ctx, cdp.Evaluate[bool]("!!("+script+")")); ok && err == nil {
			return
		}
	}
	b.Fatalf("never: %s\n%s", script, b.eval("document.body.innerText"))
}

// sees waits until the page has a text.
func (b *tab) sees(text string) {
	b.Helper()
	b.await(fmt.Sprintf("document.body.innerText.includes(%q)", text))
}

func (b *tab) signIn(token string) {
	b.Helper()
	b.visit("/")
	b.do(cdp.SendKeys("#token", token+"\r"))
	b.await(`document.querySelector("#headline")`)
}
