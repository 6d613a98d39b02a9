package console

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // container images often lack the zone database

	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// A request is the state of one HTTP request to the console.
type request struct {
	locale
	*http.Request
	*console
	w     http.ResponseWriter
	query url.Values

	caller      *auth.Caller // nil if not signed in
	login       string       // the cookie that identifies the caller, if any
	loginExpiry time.Time    // zero without a login
	csrfSecret  string       // the login or, without one, the CSRF cookie

	status   int
	redirect string // if set, a relative URL to redirect to instead of rendering the page
}

// newRequest identifies the caller and its locale, and sets the headers common to all responses.
func (c *console) newRequest(w http.ResponseWriter, req *http.Request) *request {
	r := &request{Request: req, console: c, w: w, query: req.URL.Query(), status: http.StatusOK}
	zone, _ := time.LoadLocation(r.cookie("zone")) // nil if it is unknown
	r.zone = cmp.Or(zone, time.UTC)
	r.lang = "en"
	if lang := r.preference("lang"); lang != "" {
		r.lang = lang
	} else if strings.HasPrefix(r.Header.Get("Accept-Language"), "zh") {
		r.lang = "zh"
	}
	r.authenticate()
	r.csrfSecret = cmp.Or(r.login, r.cookie(csrfCookie))

	w.Header().Set("Content-Security-Policy", contentSecurityPolicy)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Referrer-Policy", "same-origin")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	return r
}

// render returns the HTML of a page or, in an update stream, of its dynamic fragments.
func (r *request) render(page pageFunc) ([]byte, error) {
	if err := r.svc.Begin(); err != nil {
		return nil, err
	}
	defer r.svc.End()

	r.now, r.asOf = time.Now(), time.Time{}
	v := &pageView{
		Title: "Holdfast", Lang: r.lang, AssetVersion: assetVersion(), Now: r.clock(r.now).At,
		URL: r.currentURL(), URLPrefix: queryPrefix(r.currentURL()),
		CSRF: r.csrfToken(), Caller: r.caller, HasLogin: r.login != "",
	}
	if theme := r.preference("theme"); theme != "system" {
		v.Theme = theme
	}
	if r.caller != nil {
		r.monitor.Touch()
		v.Store = r.storeStatus()
		v.Live = true
	}
	page(r, v)
	if r.redirect != "" || r.stream && !v.Live {
		return nil, nil
	}
	name := v.Page
	if r.stream {
		name += "-live"
	}
	var html bytes.Buffer
	err := templates().ExecuteTemplate(&html, name, v)
	if err != nil {
		r.svc.Log.Error("cannot render console page", "page", name, "error", err)
	}
	return html.Bytes(), err
}

// fail responds with a plain-text error and closes the connection.
func (r *request) fail(status int, message string) {
	r.w.Header().Set("Connection", "close")
	http.Error(r.w, message, status)
}

// sendRedirect redirects to a relative URL. [http.Redirect] would make it absolute and lose a proxy's path prefix.
func (r *request) sendRedirect(location string) {
	r.w.Header().Set("Location", location)
	r.w.WriteHeader(http.StatusSeeOther)
}

// logger returns the daemon's logger with attributes that identify the client.
func (r *request) logger() *slog.Logger {
	return r.svc.Log.With("remote", r.RemoteAddr, "forwarded_for", fmt.Sprintf("%.200s", r.Header.Get("X-Forwarded-For")))
}

// logRejection counts and logs a request that failed authentication or authorization.
func (r *request) logRejection(err error) { r.svc.Quota.RejectRequest(r.Request, r.caller, err) }

// cookie returns the value of the named cookie, or "" if there is none.
func (r *request) cookie(name string) string {
	c, err := r.Cookie(name)
	if err != nil {
		return ""
	}
	return c.Value
}

// setCookie sets a cookie without a Path attribute. The browser then scopes it to the directory of the URL that it
// requested (RFC 6265, section 5.1.4), which is the console's mount point even behind a proxy.
func (r *request) setCookie(name, value string, lifetime time.Duration) {
	http.SetCookie(r.w, &http.Cookie{
		Name: name, Value: value, MaxAge: int(lifetime / time.Second),
		HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: r.usesTLS(),
	})
}

// usesTLS reports whether the browser connected over TLS, either to the daemon or to a proxy. A client that forges
// these headers only restricts its own cookies.
func (r *request) usesTLS() bool {
	return r.TLS != nil || strings.HasPrefix(r.Header.Get("X-Forwarded-Proto"), "https") ||
		strings.HasPrefix(r.Header.Get("Origin"), "https://")
}

// preferences lists the valid values of each display setting.
var preferences = map[string][]string{"lang": {"en", "zh"}, "theme": {"light", "dark", "system"}}

// preference returns a saved display setting, or "" if it is missing or invalid.
func (r *request) preference(name string) string {
	if value := r.cookie(name); slices.Contains(preferences[name], value) {
		return value
	}
	return ""
}

// savePreferences copies display settings from the query to cookies, and reports whether there were any.
func (r *request) savePreferences() (saved bool) {
	for name, valid := range preferences {
		if value := r.query.Get(name); slices.Contains(valid, value) {
			r.setCookie(name, value, 365*24*time.Hour)
			saved = true
		}
	}
	return saved
}

// viewParams are the query parameters that select what a page shows.
var viewParams = []string{"q", "show", "sort", "range", "name", "next", "page", "holders", "queue"}

// currentURL returns the relative URL of the current page.
func (r *request) currentURL() string { return r.urlWith() }

// urlWith is like currentURL, but applies pairs of a query parameter and its value. An empty value removes it.
func (r *request) urlWith(pairs ...string) string {
	query := url.Values{}
	for _, name := range viewParams {
		query.Set(name, r.query.Get(name))
	}
	for pair := range slices.Chunk(pairs, 2) {
		query.Set(pair[0], pair[1])
	}
	maps.DeleteFunc(query, func(_ string, values []string) bool { return values[0] == "" })
	return (&url.URL{Path: "." + r.URL.Path, RawQuery: query.Encode()}).String()
}

// searchQuery returns the text in the search box, without the spaces that come with pasted text.
func (r *request) searchQuery() string { return strings.TrimSpace(r.query.Get("q")) }

// queryPrefix returns u followed by the separator for another query parameter.
func queryPrefix(u string) string {
	if strings.Contains(u, "?") {
		return u + "&"
	}
	return u + "?"
}
