package console

import (
	"context"
	"errors"
	"go/ast"
	"go/parser"
	source "go/token"
	"go/types"
	"html"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/leases"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

// browser reads the console in a synctest bubble.
type browser struct {
	*testing.T
	s       *service.Service
	monitor *monitor.Monitor
	mux     *http.ServeMux
	store   *holdfasttest.Store
	cookies []string
	got     *httptest.ResponseRecorder // the last answer
}

func browse(t *testing.T, tokens []auth.AccessToken) *browser {
	b := &browser{T: t, store: holdfasttest.New()}
	b.start(b.store, tokens)
	return b
}

// start serves the console for store.
func (b *browser) start(store driver.Store, tokens []auth.AccessToken) {
	var err error
	if b.s, err = service.New(store, &service.Options{Auth: auth.New(tokens, nil)}); err != nil {
		b.Fatal(err)
	}
	b.monitor, b.mux = monitor.New(b.s), http.NewServeMux()
	b.s.OnBreak = b.monitor.RecordBreak
	b.s.Go(b.monitor.Run)
	Register(b.mux, b.s, b.monitor)
}

func (b *browser) Close() { b.s.Close() }

var (
	blocks = regexp.MustCompile(`</?(p|td|tr|h\d|li|div|dd|dt|section)\b[^>]*>`)
	tags   = regexp.MustCompile(`<[^>]*>`)
)

// open asks for a page, with a form if there are fields, and gives its text.
func (b *browser) open(path string, fields ...string) string {
	b.Helper()
	method, form := http.MethodGet, url.Values{}
	for i := 0; i < len(fields); i += 2 {
		method = http.MethodPost
		form.Set(fields[i], fields[i+1])
	}
	r := httptest.NewRequestWithContext(b.Context(), method, path, strings.NewReader(form.Encode()))
	r.Host = "localhost"
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Cookie", strings.Join(b.cookies, "; "))
	b.got = httptest.NewRecorder()
	b.mux.ServeHTTP(b.got, r)
	for _, c := range b.got.Result().Cookies() {
		b.cookies = append([]string{c.Name + "=" + c.Value}, b.cookies...)
	}
	text := blocks.ReplaceAllString(b.got.Body.String(), " ")
	text = tags.ReplaceAllString(text, "")
	return strings.Join(strings.Fields(html.UnescapeString(text)), " ")
}

// field gives the value of a field of the last page.
func (b *browser) field(name string) string {
	m := regexp.MustCompile(`name="` + name + `" value="([^"]*)"`).FindStringSubmatch(b.got.Body.String())
	if m == nil {
		b.Fatalf("no field %s", name)
	}
	return html.UnescapeString(m[1])
}

// want tests the status of the last answer, and that its text has some sentences.
func (b *browser) want(status int, text string, sentences ...string) {
	b.Helper()
	if b.got.Code != status {
		b.Errorf("status %d, want %d", b.got.Code, status)
	}
	for _, s := range sentences {
		if !strings.Contains(text, s) {
			b.Errorf("no %q in: %s", s, text)
		}
	}
}

// hold takes a lock in another program until ctx ends.
func (b *browser) hold(ctx context.Context, label, name string) {
	c, err := holdfast.New(b.store, &holdfast.Options{Label: label})
	if err != nil {
		b.Error(err)
		return
	}
	defer c.Close()
	_ = c.Do(ctx, name, func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	})
}

// A lock that hangs is found, explained and freed.
func TestConsoleHungLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := browse(t, nil)
		defer b.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		b.want(200, b.open("/"), "All is well", "Nothing is locked.")
		for range 6 {
			short, end := context.WithTimeout(ctx, 2*time.Second)
			b.hold(short, "web-1/checkout[841]", "stock/sku-771")
			end()
			b.open("/")
		}
		go b.hold(ctx, "wh-2/stock-sync[2213]", "stock/sku-771")
		time.Sleep(10 * time.Second)
		for _, label := range []string{"web-1/checkout[841]", "web-2/checkout[655]"} {
			go b.hold(ctx, label, "stock/sku-771")
			time.Sleep(time.Second)
		}
		time.Sleep(70 * time.Second)
		b.open("/")
		time.Sleep(3 * time.Second)
		b.want(200, b.open("/"), "1 lock needs a look",
			"2 wait, the first for 1m 15s. wh-2/stock-sync has held it for 1m 25s, usually")

		text := b.open("/lock?name=stock/sku-771")
		b.want(200, text, "wh-2/stock-sync has held it for 1m 25s, usually", "Only with care: the holder is alive.",
			"web-1/checkout gets it at once.", "wh-2/stock-sync is not stopped. It learns of it within 10s, at worst 30s.")
		form := []string{"csrf", b.field("csrf"), "owner", b.field("owner"), "token", b.field("token")}
		with := func(more ...string) []string { return append(slices.Clone(form), more...) }
		b.want(403, b.open("/lock?name=stock/sku-771", "csrf", "guessed"))
		b.want(422, b.open("/lock?name=stock/sku-771", with("typed", "stock")...), "That is not the name.", "Say why.")
		b.open("/lock?name=stock/sku-771", with("typed", "stock/sku-771", "reason", "it hangs")...)
		b.want(303, "")
		time.Sleep(time.Second)
		b.want(200, b.open("/lock?name=stock/sku-771"), "You freed it at", "The queue moves: 1 has had it since.",
			"wh-2/stock-sync does not know yet.", "web-1/checkout has held it",
			"local freed it from wh-2/stock-sync: “it hangs”")
		b.open("/lock?name=stock/sku-771", with("typed", "stock/sku-771", "reason", "again")...)
		b.want(409, "")
		time.Sleep(30 * time.Second)
		b.want(200, b.open("/lock?name=stock/sku-771"), "The lease of wh-2/stock-sync has ended.")
		b.want(200, b.open("/log"), "local", "removed wh-2/stock-sync[2213]", "it hangs")
		b.want(200, b.open("/overview"), "stock/sku-771", "freed by local")
	})
}

// What happened between two looks, and in other programs.
func TestConsoleHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := browse(t, nil)
		defer b.Close()
		b.open("/")
		time.Sleep(time.Second)
		if _, err := b.store.Acquire(t.Context(), &driver.Request{
			Name: "a", Owner: strings.Repeat("o", 32), Label: "dead/program[1]", TTL: 30 * time.Second,
		}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		b.hold(ctx, "web-1/impatient[2]", "a")
		cancel()
		time.Sleep(10 * time.Second)
		b.want(200, b.open("/"), "not renewed, ends in 10s")
		b.want(200, b.open("/lock?name=a"), "No need: it frees itself in 10s.", "web-1/impatient[2] gave up after 1")
		time.Sleep(15 * time.Second)
		b.want(200, b.open("/lock?name=a"), "Free. Nobody holds it.", "dead/program[1] lost it after 30s")
		b.want(200, b.open("/overview"), "1 time since", "dead/program: not renewed")

		for range 3 { // too short to be seen
			lease, err := b.s.Locks.Acquire(t.Context(), "b", holdfast.Label("here/own[3]"))
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
			_ = lease.Release()
		}
		time.Sleep(time.Second)
		b.want(200, b.open("/lock?name=b"), "3 ordinary hand-overs")

		b.store.SetDown(true)
		time.Sleep(5 * time.Second)
		b.want(200, b.open("/"), "The store does not answer",
			"Nobody can take or renew a lock. Holders stop by", "As it was at")
		b.store.SetDown(false)
		time.Sleep(30 * time.Second)
		b.want(200, b.open("/"), "All is well")
	})
}

// A lock of the HTTP API that is not renewed is lost once, and who waited for it did not hold it meanwhile.
func TestConsoleAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := browse(t, nil)
		defer b.Close()
		manager := leases.New(b.s)
		take := func(label string) *leases.Lease {
			l, err := manager.Acquire(t.Context(), auth.Local, &leases.Request{Name: "a", Label: label, Wait: time.Minute})
			if err != nil {
				t.Fatal(err)
			}
			return l
		}
		b.open("/")
		take("dead/program[1]")
		go func() {
			for range 40 {
				b.monitor.Touch()
				time.Sleep(time.Second)
			}
		}()
		l := take("web-1/patient[2]")
		time.Sleep(100 * time.Millisecond)
		if err := manager.Release(t.Context(), auth.Local, l.ID(), 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second)
		text := b.open("/lock?name=a")
		b.want(200, text, "web-1/patient[2] had it for 0.1s", "dead/program[1] lost it after 30s")
		if strings.Count(text, "lost it after") != 1 {
			t.Errorf("lost more than once: %s", text)
		}
	})
}

// resultStore keeps results beside the locks, as Redis does.
type resultStore struct {
	*holdfasttest.Store
	once.ResultStore
}

func (s resultStore) Results(context.Context) (once.ResultStore, error) { return s.ResultStore, nil }

// What ran once is listed, without its results, and who has a prefix sees only that.
func TestConsoleOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := browse(t, nil)
		b.want(200, b.open("/once"), "This store has no list of what ran once.")
		b.Close()

		results := once.NewMemoryStore()
		secret, line, _ := auth.NewAccessToken("tom", auth.RoleViewer, "b/")
		tokens, _ := auth.ParseAccessTokens(line)
		all, line, _ := auth.NewAccessToken("ann", auth.RoleViewer, "")
		more, _ := auth.ParseAccessTokens(line)
		b.store = holdfasttest.New()
		b.start(resultStore{b.store, results}, append(tokens, more...))
		defer b.Close()
		locks, err := holdfast.New(b.store, &holdfast.Options{Prefix: "b/"})
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		runner := &once.Runner{Locks: locks, Results: results}
		do := func(key, result string, run func()) {
			_, _ = once.Do(t.Context(), runner, key, func(context.Context) (string, error) {
				if run(); result == "" {
					return "", errors.New("interrupted")
				}
				return result, nil
			})
		}
		nothing := func() {}
		for i := range 60 {
			do("a/"+strconv.Itoa(i), "secret", nothing)
		}
		do("b/failed", "", nothing)
		runner.AtMostOnce = true
		do("b/crashed", "", nothing)
		do("b/large", strings.Repeat("x", once.MaxSize), nothing)
		time.Sleep(time.Minute)
		end := make(chan struct{})
		go do("b/now", "x", func() { <-end })
		defer close(end)
		time.Sleep(time.Second)
		b.open("/signin", "token", all)
		b.want(200, b.open("/once"), "1 run was interrupted and", "All 64", "Interrupted 2", "1–50 of 64 keys",
			"b/now running")
		if strings.Contains(b.got.Body.String(), "secret") {
			t.Error("the page has results")
		}
		b.want(200, b.open("/once?page=2"), "51–64 of 64 keys")
		b.want(200, b.open("/once?q=a/5&show=done&sort=name"), "11 keys", "a/5 done", "[")
		b.want(200, b.open("/once?show=large"), "b/large too large")
		b.open("/signin", "token", secret)
		b.want(200, b.open("/once"), "All 4", "b/crashed interrupted", "b/failed interrupted, runs again")
	})
}

// Who may do what, and from where.
func TestConsoleSignIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tokens []auth.AccessToken
		secrets := map[string]string{}
		for _, who := range []auth.Identity{
			{Name: "mia", Role: auth.RoleAdmin}, {Name: "tom", Role: auth.RoleViewer, Prefix: "orders/"},
		} {
			secret, line, err := auth.NewAccessToken(who.Name, who.Role, who.Prefix)
			if err != nil {
				t.Fatal(err)
			}
			list, _ := auth.ParseAccessTokens(line)
			tokens, secrets[who.Name] = append(tokens, list...), secret
		}
		b := browse(t, tokens)
		defer b.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go b.hold(ctx, "web-1/checkout[841]", "orders/42")
		go b.hold(ctx, "web-1/secret[841]", "stock/1")
		time.Sleep(4 * time.Second)

		b.open("/lock?name=orders/42")
		if to := b.got.Header().Get("Location"); b.got.Code != 303 || to != "./signin?next=%2Flock%3Fname%3Dorders%2F42" {
			t.Errorf("a stranger goes to %q", to)
		}
		b.open("/?live=1")
		b.want(401, "")
		b.want(401, b.open("/signin", "token", "guessed"), "Invalid access token.")
		for next, want := range map[string]string{
			"//evil.example": "/", `/\evil.example`: "/", "/\t/evil.example": "/", "/lock?name=a%2Fb": "/lock?name=a%2Fb",
		} {
			b.open("/signin", "token", secrets["tom"], "next", next)
			if to := b.got.Header().Get("Location"); to != "."+want {
				t.Errorf("after signing in, %q leads to %q", next, to)
			}
		}
		if c := b.got.Header().Get("Set-Cookie"); !strings.Contains(c, "HttpOnly") || !strings.Contains(c, "SameSite=Lax") {
			t.Error(c)
		}
		text := b.open("/")
		b.want(200, text, "orders/42", "tom")
		if text += b.open("/overview"); strings.Contains(text, "stock") {
			t.Errorf("tom sees locks of others: %s", text)
		}
		b.open("/lock?name=stock/1")
		b.want(404, "")
		b.want(200, b.open("/lock?name=orders/42"), "An admin can free it.")
		r, err := b.s.Locks.Inspect(t.Context(), "orders/42")
		if err != nil || strings.Contains(b.got.Body.String(), r.Holders[0].Owner) {
			t.Errorf("the page tells the owner: %v", err)
		}
		form := []string{"csrf", b.field("csrf"), "owner", r.Holders[0].Owner, "typed", "orders/42", "reason", "why not"}
		b.want(403, b.open("/lock?name=orders/42", form...), "You may look, not free.")
		b.open("/signin", "token", secrets["mia"])
		b.open("/lock?name=orders/42", form...) // with tom's csrf
		b.want(403, "")
		b.open("/log?lang=zh")
		b.want(303, "")
		b.want(200, b.open("/log"), "mia", "审计日志")
	})
}

// The stream sends what changed, and nothing else.
func TestConsoleStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := browse(t, nil)
		defer b.Close()
		holds, end := context.WithCancel(t.Context())
		defer end()
		go b.hold(holds, "web-1/checkout[841]", "orders/42")
		time.Sleep(time.Second)
		ctx, leave := context.WithCancel(t.Context())
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/?live=1", nil)
		r.Host = "localhost"
		w := httptest.NewRecorder()
		go b.mux.ServeHTTP(w, r)
		time.Sleep(8 * time.Second)
		synctest.Wait()
		first := w.Body.Len()
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if w.Body.Len() != first || !strings.Contains(w.Body.String(), "orders") {
			t.Errorf("%d bytes, and then %d: %s", first, w.Body.Len(), w.Body.String()[first:])
		}
		end()
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if !strings.Contains(w.Body.String()[first:], "Nothing is locked") {
			t.Errorf("then came: %s", w.Body.String()[first:])
		}
		leave()
		synctest.Wait()
	})
}

// Every text has a Chinese one.
func TestChinese(t *testing.T) {
	check := func(english string) {
		if chinese[english] == "" && regexp.MustCompile(`[A-Za-z]{2}`).MatchString(english) {
			t.Errorf("%q: \"\",", english)
		}
	}
	sources, _ := filepath.Glob("*.go")
	for _, file := range sources {
		tree, err := parser.ParseFile(source.NewFileSet(), file, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(tree, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok {
				f := types.ExprString(call.Fun)
				for i, a := range call.Args {
					if slices.Contains([]string{"r.translate", "r.sprintf", "r.plural", "r.markup", "draw", "add"}, f) && (f != "r.plural" || i != 1) {
						check(literal(a))
					}
				}
			}
			return true
		})
	}
	checkTable(&locksTable, check)
	checkTable(&runsTable, check)
	for _, state := range []string{
		"running", "interrupted", "interrupted, runs again", "running or interrupted", "done", "too large",
	} {
		check(state)
	}
	pages, _ := fs.Glob(files, "*.html")
	for _, file := range pages {
		text, _ := files.ReadFile(file)
		for _, m := range regexp.MustCompile(`\.T "([^"]*)"`).FindAllSubmatch(text, -1) {
			check(string(m[1]))
		}
	}
}

func checkTable[T any](t *table[T], check func(string)) {
	check(t.search)
	check(t.more)
	for _, f := range t.filters {
		check(f.text)
	}
	for _, c := range t.columns {
		check(c.Text)
	}
}

// literal gives a string that may be written as a sum.
func literal(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return literal(e.X) + literal(e.Y)
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	}
	return ""
}
