// Package console serves the web console.
package console

import (
	"bytes"
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

// T gives a label of a template in the language of the page.
func (v *pageView) T(english string) string { return (&locale{lang: v.Lang}).translate(english) }

// templates are those of the console, and build changes with its files.
var templates = sync.OnceValues(func() (list *template.Template, build string) {
	sum := sha256.New()
	_ = fs.WalkDir(files, ".", func(path string, _ fs.DirEntry, _ error) error {
		text, _ := files.ReadFile(path)
		_, _ = sum.Write(text)
		return nil
	})
	return template.Must(template.ParseFS(files, "*.html")), hex.EncodeToString(sum.Sum(nil)[:6])
})

const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// maxBody is the size limit of a form, in bytes.
const maxBody = 16 << 10

// console is the state shared by all pages.
type console struct {
	svc     *service.Service
	monitor *monitor.Monitor
	csrfKey string
}

// Register adds the console's pages and assets to mux.
func Register(mux *http.ServeMux, s *service.Service, m *monitor.Monitor) {
	c := &console{svc: s, monitor: m, csrfKey: rand.Text()}
	mux.HandleFunc("GET /assets/", func(w http.ResponseWriter, r *http.Request) {
		if _, build := templates(); r.URL.Query().Get("v") == build {
			w.Header().Set("Cache-Control", "max-age=31536000, immutable")
		}
		http.FileServerFS(files).ServeHTTP(w, r)
	})
	for pattern, view := range map[string]func(*request, *pageView){
		"GET /{$}": (*request).locksPage, "GET /lock": (*request).lockPage, "POST /lock": (*request).breakLock,
		"GET /overview": (*request).overviewPage, "GET /once": (*request).oncePage, "GET /log": (*request).logPage,
		"GET /signin": (*request).signIn, "POST /signin": (*request).signIn, "POST /signout": (*request).signOut,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, h *http.Request) { c.page(w, h, view) })
	}
}

// request is a page that somebody asks for.
type request struct {
	locale
	*http.Request
	*console
	w        http.ResponseWriter
	caller   *auth.Caller // nil: a stranger
	secret   string
	query    url.Values // of the address
	status   int        // of the answer, if it is not 200
	redirect string     // where to go instead
}

// page answers a request for a page: by the page itself, by its updates, or by another address.
func (c *console) page(w http.ResponseWriter, h *http.Request, view func(*request, *pageView)) {
	r := &request{Request: h, console: c, w: w, query: h.URL.Query(), secret: cookie(h, "holdfast")}
	minutes, _ := strconv.Atoi(cookie(h, "zone"))
	r.zone, r.lang = time.FixedZone("", minutes*60), cookie(h, "lang")
	if r.lang == "" && strings.HasPrefix(h.Header.Get("Accept-Language"), "zh") {
		r.lang = "zh"
	}
	w.Header().Set("Content-Security-Policy", policy)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Referrer-Policy", "same-origin")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	var err error
	if r.caller, err = c.svc.Auth.Authenticate(r.secret); err != nil { // the cookie may be that of another server of this host
		r.secret = ""
		r.caller, _ = c.svc.Auth.Authenticate("")
	}
	var sites http.CrossOriginProtection
	h.Body = http.MaxBytesReader(w, h.Body, maxBody)
	signing := h.URL.Path == "/signin"
	switch {
	case r.secret == "" && r.caller != nil && !c.svc.Auth.AllowsHost(h.Host):
		http.Error(w, "call the server as localhost or by its address, not as "+h.Host, http.StatusForbidden)
		return
	case r.prefers():
	case sites.Check(h) != nil:
		view = (*request).refused
	case r.caller == nil && r.query.Has("live"):
		w.WriteHeader(http.StatusUnauthorized)
		return
	case r.caller == nil && !signing:
		r.redirect = "/signin?next=" + url.QueryEscape(h.URL.RequestURI())
	case h.Method == http.MethodPost && !signing && !hmac.Equal([]byte(h.PostFormValue("csrf")), []byte(r.csrf())):
		view = (*request).refused
	case h.Method == http.MethodGet && r.query.Has("live"):
		r.updates(view)
		return
	}
	if r.redirect == "" {
		text := r.render(view, "")
		if r.redirect == "" {
			w.Header().Set("Content-Type", "text/html; charset=utf-8")
			w.WriteHeader(cmp.Or(r.status, http.StatusOK))
			_, _ = w.Write(text)
			return
		}
	}
	http.Redirect(w, h, r.redirect, http.StatusSeeOther)
}

func cookie(h *http.Request, name string) string {
	c, err := h.Cookie(name)
	if err != nil {
		return ""
	}
	return c.Value
}

func (r *request) setCookie(name, value string, age time.Duration) {
	http.SetCookie(r.w, &http.Cookie{
		Name: name, Value: value, Path: "/", MaxAge: int(age / time.Second), HttpOnly: true, SameSite: http.SameSiteLaxMode,
		Secure: r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https",
	})
}

// prefers keeps a language or theme that the address has, and goes to the address without it.
func (r *request) prefers() bool {
	for field, allowed := range map[string]string{"lang": "en zh", "theme": "light dark system"} {
		if value := r.query.Get(field); r.Method == http.MethodGet && r.query.Has(field) {
			if strings.Contains(allowed, value) {
				r.setCookie(field, value, 365*24*time.Hour)
			}
			r.redirect = r.urlWith(field, "")
		}
	}
	return r.redirect != ""
}

// csrf is a secret that only pages of this server have.
func (r *request) csrf() string {
	sum := hmac.New(sha256.New, []byte(r.csrfKey))
	_, _ = sum.Write([]byte(r.secret))
	return hex.EncodeToString(sum.Sum(nil))
}

// with gives the address of this page with another value of a field, and without its place in a list.
func (r *request) urlWith(field, value string) string {
	v := url.Values{}
	for _, f := range []string{"q", "show", "sort", "range", "name", "next"} {
		if old := r.query.Get(f); old != "" {
			v.Set(f, old)
		}
	}
	if v.Set(field, value); value == "" {
		v.Del(field)
	}
	if len(v) == 0 {
		return r.URL.Path
	}
	return r.URL.Path + "?" + v.Encode()
}

// and gives an address to which a field can be added.
func queryPrefix(address string) string {
	if strings.Contains(address, "?") {
		return address + "&"
	}
	return address + "?"
}

// render makes a page, or what changes in it.
func (r *request) render(view func(*request, *pageView), suffix string) []byte {
	r.now, r.stream = time.Now(), suffix != ""
	list, build := templates()
	v := &pageView{
		Title: "Holdfast", Lang: cmp.Or(r.lang, "en"), Theme: cookie(r.Request, "theme"), Build: build,
		Now: r.clock(r.now).At, Path: queryPrefix(r.urlWith("", "")), CSRF: r.csrf(),
		Who: r.caller, Leave: r.secret != "", Stream: r.stream,
	}
	if v.Theme == "system" {
		v.Theme = ""
	}
	if r.caller != nil {
		r.monitor.Touch()
		v.Store = r.store()
		v.Live = queryPrefix(r.urlWith("", "")) + "live=1"
		if page := r.query.Get("page"); page != "" {
			v.Live += "&page=" + url.QueryEscape(page)
		}
	}
	view(r, v)
	if r.stream && v.Live == "" { // an error, which does not change
		return nil
	}
	var text bytes.Buffer
	if err := list.ExecuteTemplate(&text, v.Page+suffix, v); err != nil {
		r.svc.Log.Error("console", "page", v.Page, "error", err)
	}
	return text.Bytes()
}

func (r *request) store() storeView {
	status := r.monitor.Status()
	name := storeName(r.svc.Store.Info().Name)
	if status.Err != nil && !errors.Is(status.Err, holdfast.ErrUnsupported) || r.svc.Down() {
		return storeView{Down: true, Text: r.sprintf("%s does not answer", name)}
	}
	v := storeView{Text: r.sprintf("%s answers", name)}
	if status.Latency > 0 {
		v.Took = strconv.FormatFloat(float64(status.Latency)/1e6, 'f', 1, 64) + " ms"
	}
	return v
}

// updates sends what changes in a page, at most once a second, until the reader leaves.
func (r *request) updates(view func(*request, *pageView)) {
	r.w.Header().Set("Content-Type", "text/event-stream")
	r.w.Header().Set("X-Accel-Buffering", "no")
	control, parts, last := http.NewResponseController(r.w), map[int]string{}, time.Time{}
	for {
		look := r.monitor.Updated()
		var event strings.Builder
		for i, text := range strings.SplitAfter(string(r.render(view, "-live")), "</hx-partial>") {
			if text = strings.TrimSpace(text); parts[i] != text {
				parts[i] = text
				event.WriteString("data: " + strings.ReplaceAll(text, "\n", "\ndata: ") + "\n")
			}
		}
		if event.Len() == 0 && time.Since(last) > 15*time.Second {
			event.WriteString(":\n") // finds readers that have gone
		}
		if event.Len() > 0 {
			last = time.Now()
			_ = control.SetWriteDeadline(last.Add(10 * time.Second))
			if _, err := r.w.Write([]byte(event.String() + "\n")); err != nil || control.Flush() != nil {
				return
			}
		}
		if r.URL.Path == "/lock" {
			look = nil // it looks by itself
		}
		for second, beat := time.After(time.Second), time.After(15*time.Second); second != nil || look != nil; {
			select {
			case <-second:
				second = nil
			case <-look:
				look = nil
			case <-beat:
				look = nil
			case <-r.Context().Done():
				return
			case <-r.svc.Serving().Done():
				return
			}
		}
	}
}
