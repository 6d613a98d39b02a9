package server

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/holdfasttest"
)

// api is a server that is called over HTTP.
type api struct {
	*testing.T
	*Server
	url    string
	secret string
}

func serveAPI(t *testing.T, store driver.Store, o *Options) *api {
	t.Helper()
	s, err := New(store, o)
	if err != nil {
		t.Fatal(err)
	}
	h := httptest.NewServer(s.Handler())
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		h.Close()
	})
	return &api{T: t, Server: s, url: h.URL}
}

// answer has the fields of all answers.
type answer struct {
	status int
	text   string

	ID, Token, Holder, Detail string
	TTL                       int64 `json:"ttl_ms"`
	Waited                    int64 `json:"waited_ms"`
	Holders, Waiters          []partyBody
	Locks                     []recordBody
}

// send sends a request; a path with a body is a POST.
func (a *api) send(ctx context.Context, path, body string, headers ...string) (*answer, error) {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	r, err := http.NewRequestWithContext(ctx, method, a.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if a.secret != "" {
		r.Header.Set("Authorization", "Bearer "+a.secret)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	r.Host = r.Header.Get("Host")
	got, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	out := &answer{status: got.StatusCode, text: string(text)}
	if got.StatusCode >= 400 && got.Header.Get("Content-Type") != "application/problem+json" {
		a.Errorf("%s: a problem of type %q", path, got.Header.Get("Content-Type"))
	}
	_ = json.Unmarshal(text, out)
	return out, err
}

// want sends a request and tests its status.
func (a *api) want(status int, path, body string, headers ...string) *answer {
	a.Helper()
	got, err := a.send(a.Context(), path, body, headers...)
	if err != nil {
		a.Fatal(err)
	}
	if got.status != status {
		a.Fatalf("%s %s: %d, want %d: %s", path, body, got.status, status, got.text)
	}
	return got
}

func (a *api) poll(what string, ok func() bool) {
	a.Helper()
	for begin := time.Now(); !ok(); driver.SleepJitter(a.Context(), 5*time.Millisecond) {
		if time.Since(begin) > 20*time.Second {
			a.Fatal("never: " + what)
		}
	}
}

func TestLifeOfALock(t *testing.T) {
	a := serveAPI(t, holdfasttest.New(), nil)
	lock := a.want(200, "/v1/acquire", `{"name":"orders/42","label":"web-1"}`)
	if lock.Token == "0" || lock.TTL < 25_000 || lock.TTL+lock.Waited > 30_000 {
		t.Errorf("%+v", lock)
	}
	if held := a.want(423, "/v1/acquire", `{"name":"orders/42"}`); held.Holder != "web-1" {
		t.Errorf("%+v", held)
	}
	if r := a.want(200, "/v1/lock?name=orders/42", ""); len(r.Holders) != 1 || r.Holders[0].Token != lock.Token {
		t.Errorf("%+v", r)
	}
	if l := a.want(200, "/v1/locks?prefix=orders/", ""); len(l.Locks) != 1 || l.Locks[0].Name != "orders/42" {
		t.Errorf("%+v", l)
	}
	id := `{"id":"` + lock.ID + `"}`
	if again := a.want(200, "/v1/renew", id); again.ID != lock.ID || again.Token != lock.Token {
		t.Errorf("%+v", again)
	}
	a.want(204, "/v1/release", id)
	a.want(410, "/v1/release", id)
	a.want(410, "/v1/renew", id)
	if r := a.want(200, "/v1/lock?name=orders/42", ""); len(r.Holders) != 0 {
		t.Errorf("%+v", r)
	}
}

// Whoever repeats a request gets the same lock, also while it is waited for, and from another server.
func TestRepeatedRequest(t *testing.T) {
	store := holdfasttest.New()
	a := serveAPI(t, store, nil)
	first := a.want(200, "/v1/acquire", `{"name":"a","request":"one"}`)
	if again := a.want(200, "/v1/acquire", `{"name":"a","request":"one"}`); again.ID != first.ID {
		t.Errorf("%+v, and first %+v", again, first)
	}
	other := serveAPI(t, store, nil)
	if again := other.want(200, "/v1/acquire", `{"name":"a","request":"one"}`); again.Token != first.Token {
		t.Errorf("%+v, and first %+v", again, first)
	}
	tokens := make(chan string, 3)
	for range cap(tokens) {
		go func() {
			got, _ := a.send(t.Context(), "/v1/acquire", `{"name":"a","request":"two","wait_ms":60000}`)
			tokens <- got.Token
		}()
	}
	a.poll("one waits", func() bool { return len(a.want(200, "/v1/lock?name=a", "").Waiters) == 1 })
	a.want(204, "/v1/release", `{"id":"`+first.ID+`"}`)
	if one, two, three := <-tokens, <-tokens, <-tokens; one == "" || one != two || two != three {
		t.Errorf("tokens %s, %s and %s", one, two, three)
	}
}

// A caller that goes away leaves no place in the queue, and may come again with the same request.
func TestCallerLeaves(t *testing.T) {
	a := serveAPI(t, holdfasttest.New(), nil)
	lock := a.want(200, "/v1/acquire", `{"name":"a"}`)
	for range 3 {
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = a.send(ctx, "/v1/acquire", `{"name":"a","request":"r","wait_ms":60000}`)
		}()
		a.poll("it waits", func() bool { return len(a.want(200, "/v1/lock?name=a", "").Waiters) == 1 })
		cancel()
		<-done
		a.poll("it is gone", func() bool { return len(a.want(200, "/v1/lock?name=a", "").Waiters) == 0 })
	}
	a.want(423, "/v1/acquire", `{"name":"a","request":"r","wait_ms":50}`)
	a.want(204, "/v1/release", `{"id":"`+lock.ID+`"}`)
	a.want(200, "/v1/acquire", `{"name":"a","request":"r","wait_ms":50}`)
}

// A lock that its caller does not renew is given to the next, and not sooner.
func TestForgottenLock(t *testing.T) {
	a := serveAPI(t, holdfasttest.New(), nil)
	sent := time.Now()
	lock := a.want(200, "/v1/acquire", `{"name":"a","ttl_ms":300}`)
	a.want(200, "/v1/acquire", `{"name":"a","wait_ms":20000}`)
	if early := time.Duration(lock.TTL+lock.Waited)*time.Millisecond - time.Since(sent); early > 0 || lock.TTL > 300 {
		t.Errorf("granted to another %v too early: %+v", early, lock)
	}
	a.want(410, "/v1/renew", `{"id":"`+lock.ID+`"}`)
}

func TestStoreIsAway(t *testing.T) {
	store := holdfasttest.New()
	a := serveAPI(t, store, &Options{TTL: 10 * time.Second})
	lock := a.want(200, "/v1/acquire", `{"name":"a"}`)
	waiting := make(chan *answer)
	go func() {
		got, _ := a.send(t.Context(), "/v1/acquire", `{"name":"a","wait_ms":60000}`)
		waiting <- got
	}()
	a.poll("one waits", func() bool { return len(a.want(200, "/v1/lock?name=a", "").Waiters) == 1 })
	store.SetDown(true)
	a.want(503, "/healthz", "")
	a.want(503, "/v1/acquire", `{"name":"b"}`)
	a.want(503, "/v1/renew", `{"id":"`+lock.ID+`"}`)
	store.SetDown(false)
	a.want(200, "/v1/renew", `{"id":"`+lock.ID+`"}`)
	a.want(204, "/v1/release", `{"id":"`+lock.ID+`"}`)
	if got := <-waiting; got.status != 200 {
		t.Errorf("the waiter: %+v", got)
	}
}

func TestWhoMayDoWhat(t *testing.T) {
	secrets, file := map[string]string{}, "# who\n\n"
	for _, c := range []struct {
		name, prefix string
		role         Role
	}{{"eye", "", Viewer}, {"shop", "shop/", User}, {"boss", "", Admin}} {
		secret, line, err := NewToken(c.name, c.role, c.prefix)
		if err != nil {
			t.Fatal(err)
		}
		secrets[c.name], file = secret, file+line+"\n"
	}
	tokens, err := ParseTokens(file)
	if err != nil {
		t.Fatal(err)
	}
	a := serveAPI(t, holdfasttest.New(), &Options{Tokens: tokens, MaxLocks: 2})
	a.want(401, "/v1/locks", "")
	a.want(204, "/healthz", "")
	as := func(name string) *api { b := *a; b.secret = secrets[name]; return &b }

	eye, shop, boss := as("eye"), as("shop"), as("boss")
	eye.want(403, "/v1/acquire", `{"name":"shop/1"}`)
	shop.want(403, "/v1/acquire", `{"name":"bank/1"}`)
	lock := shop.want(200, "/v1/acquire", `{"name":"shop/1"}`)
	eye.want(403, "/v1/release", `{"id":"`+lock.ID+`"}`)
	if r := eye.want(200, "/v1/lock?name=shop/1", ""); r.Holders[0].Owner != "" {
		t.Error("who only looks was told the owner, which is enough to release the lock")
	}
	bank := boss.want(200, "/v1/acquire", `{"name":"bank/1"}`)
	shop.want(403, "/v1/renew", `{"id":"`+bank.ID+`"}`)
	if l := shop.want(200, "/v1/locks", ""); len(l.Locks) != 1 {
		t.Errorf("who may see shop/ sees %+v", l.Locks)
	}
	shop.want(200, "/v1/acquire", `{"name":"shop/2"}`)
	shop.want(429, "/v1/acquire", `{"name":"shop/3"}`)
	boss.want(200, "/v1/acquire", `{"name":"shop/3"}`)

	owner := boss.want(200, "/v1/lock?name=shop/1", "").Holders[0].Owner
	free := `{"name":"shop/1","reason":"it hangs","owner":"` + owner + `"}`
	shop.want(403, "/v1/break", free)
	boss.want(204, "/v1/break", free)
	shop.want(410, "/v1/renew", `{"id":"`+lock.ID+`"}`)
	shop.want(200, "/v1/acquire", `{"name":"shop/4"}`)
}

// Pages of other sites reach loopback too, from the browser of whoever works there.
func TestOtherSites(t *testing.T) {
	a := serveAPI(t, holdfasttest.New(), &Options{Hosts: []string{"locks.example"}})
	a.want(403, "/v1/acquire", `{"name":"a"}`, "Sec-Fetch-Site", "cross-site")
	a.want(403, "/v1/acquire", `{"name":"a"}`, "Origin", "https://evil.example")
	a.want(403, "/v1/locks", "", "Host", "evil.example")
	for _, host := range []string{"localhost:4653", "[::1]:4653", "127.0.0.1", "locks.example"} {
		a.want(200, "/v1/locks", "", "Host", host)
	}
}

func TestRefused(t *testing.T) {
	a := serveAPI(t, holdfasttest.New(), nil)
	long := strings.Repeat("x", 1025)
	for body, status := range map[string]int{
		`{`: 400, `[]`: 422, `{}`: 422, `{"name":""}`: 422, `{"name":"` + long + `"}`: 422, `{"name":"a\n"}`: 422,
		`{"name":"a","limit":-2}`: 422, `{"name":"a","wait_ms":-1}`: 422, `{"name":"a","wait_ms":1e99}`: 422,
		`{"name":"a","wait":1}`: 422, `{"name":"a","label":"` + long + `"}`: 422, strings.Repeat(" ", maxBody+1): 413,
		`{"name":"` + strings.Repeat("\u6f22", 1000) + `"}`: 422,
	} {
		a.want(status, "/v1/acquire", body)
	}
	a.want(422, "/v1/renew", `{"id":"x"}`)
	a.want(404, "/v2", "")
	a.want(422, "/v1/lock", "")
}

func TestEvents(t *testing.T) {
	a := serveAPI(t, holdfasttest.New(), nil)
	lock := a.want(200, "/v1/acquire", `{"name":"a","label":"web"}`)
	a.want(204, "/v1/release", `{"id":"`+lock.ID+`"}`)
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	r, _ := http.NewRequestWithContext(ctx, http.MethodGet, a.url+"/v1/events", http.NoBody)
	r.Header.Set("Last-Event-ID", "1")
	got, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer got.Body.Close()
	text, _ := io.ReadAll(got.Body)
	if s := string(text); !strings.Contains(s, `"type":"released"`) || strings.Contains(s, `"type":"acquired"`) {
		t.Errorf("after event 1: %s", s)
	}
}

// The locks of the API and those of the library's handles are the same.
func TestHandleOfTheLibrary(t *testing.T) {
	store := holdfasttest.New()
	a := serveAPI(t, store, nil)
	lock := a.want(200, "/v1/acquire", `{"name":"a"}`)
	locks, err := holdfast.New(store, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close()
	lease, err := locks.Adopt(t.Context(), lock.ID)
	if err != nil {
		t.Fatal(err)
	}
	if handle, err := lease.Detach(t.Context()); err != nil || handle != lock.ID {
		t.Errorf("%s, %v, want %s", handle, err, lock.ID)
	}
}

// The description of the API is checked in. UPDATE=1 writes it.
func TestOpenAPI(t *testing.T) {
	a := serveAPI(t, holdfasttest.New(), nil)
	var text bytes.Buffer
	if err := json.Indent(&text, []byte(a.want(200, "/openapi.json", "").text), "", "  "); err != nil {
		t.Fatal(err)
	}
	const file = "../docs/reference/openapi.json"
	if os.Getenv("UPDATE") != "" {
		if err := os.WriteFile(file, text.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(file); err != nil || !bytes.Equal(want, text.Bytes()) {
		t.Errorf("%s is not what the server says: run UPDATE=1 go test -run OpenAPI (%v)", file, err)
	}
}

// Whatever comes in, the answer is one that openapi.json knows.
func FuzzRequest(f *testing.F) {
	for _, body := range []string{
		`{"name":"a"}`, `{"name":"a","limit":3,"request":"r","ttl_ms":100}`, `{"id":"e30"}`, `[`, "",
	} {
		for path := range 4 {
			f.Add(byte(path), body)
		}
	}
	s, err := New(holdfasttest.New(), nil)
	if err != nil {
		f.Fatal(err)
	}
	h := s.Handler()
	f.Fuzz(func(t *testing.T, path byte, body string) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		to := []string{"/v1/acquire", "/v1/renew", "/v1/release", "/v1/break"}[path%4]
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, "http://localhost"+to, strings.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if w.Code >= 500 && ctx.Err() == nil || !json.Valid(w.Body.Bytes()) && w.Code != http.StatusNoContent {
			t.Errorf("%s %q: %d %s", to, body, w.Code, w.Body)
		}
	})
}
