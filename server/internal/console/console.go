// Package console serves the daemon's web console.
//
// Pages are rendered on the server and updated through server-sent events. All pages are in one directory and all
// URLs are relative, so a reverse proxy can mount the console under any path. Logins are encrypted cookies, so
// any replica can serve any request.
package console

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"

	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
	"github.com/holdfast-go/holdfast/server/internal/quota"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; " +
	"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// maxBody is the size limit of a form, in bytes.
const maxBody = 16 << 10

// console is the state shared by all pages.
type console struct {
	svc     *service.Service
	monitor *monitor.Monitor

	signedOut sync.Map // its keys are the logins that were signed out within rememberSignOut
	breaking  sync.Map // from the name and owner of each break under way to a channel that is closed afterward
}

// A pageFunc fills in the view of a page. It may also set the request's status or redirect.
type pageFunc func(*request, *pageView)

// Register adds the console's pages and assets to mux. The caller must serve mux through [quota.Meter.Handler].
func Register(mux *http.ServeMux, svc *service.Service, m *monitor.Monitor) {
	c := &console{svc: svc, monitor: m}
	mux.HandleFunc("GET /assets/{file}", c.serveAsset)
	for pattern, page := range map[string]pageFunc{
		"GET /{$}":      (*request).locksPage,
		"GET /lock":     (*request).lockPage,
		"POST /lock":    (*request).breakLock,
		"GET /overview": (*request).overviewPage,
		"GET /jobs":     (*request).jobsPage,
		"GET /job":      (*request).jobPage,
		"GET /once":     (*request).oncePage,
		"GET /log":      (*request).logPage,
		"GET /signin":   (*request).signInPage,
		"POST /signin":  (*request).signIn,
		"POST /signout": (*request).signOut,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, req *http.Request) { c.newRequest(w, req).serve(page) })
	}
	for _, page := range []string{"lock", "overview", "jobs", "job", "once", "log", "signin"} {
		mux.HandleFunc("GET /"+page+"/{$}", func(w http.ResponseWriter, req *http.Request) {
			c.newRequest(w, req).sendRedirect((&url.URL{Path: "../" + page, RawQuery: req.URL.RawQuery}).String())
		})
	}
}

// serve authorizes the request and responds with the page, its update stream or a redirect.
func (r *request) serve(page pageFunc) {
	if r.caller != nil {
		ctx, err := r.svc.Quota.Admit(r.Context(), r.caller, quota.Ordinary)
		if err != nil {
			r.fail(wire.StatusOf(err), err.Error())
			return
		}
		r.Request = r.WithContext(ctx)
	}
	if err := r.svc.Auth.CheckHost(r.Host); err != nil {
		r.logRejection(err)
		r.fail(http.StatusForbidden, err.Error())
		return
	}
	if r.Method == http.MethodGet {
		saved := r.savePreferences()
		if saved {
			r.sendRedirect(r.currentURL())
			return
		}
	}
	switch {
	case r.caller == nil && r.query.Has("live"):
		r.fail(http.StatusUnauthorized, "not signed in")
	case r.caller == nil && r.URL.Path != "/signin":
		r.sendRedirect("./signin?next=" + url.QueryEscape(r.URL.RequestURI()))
	case r.Method == http.MethodPost:
		r.serveForm(page)
	case r.Method == http.MethodGet && r.query.Has("live"):
		r.serveUpdates(page)
	default:
		r.servePage(page)
	}
}

func (r *request) serveForm(page pageFunc) {
	r.Body = http.MaxBytesReader(r.w, r.Body, maxBody)
	err := r.ParseForm()
	_, tooLarge := errors.AsType[*http.MaxBytesError](err)
	switch {
	case tooLarge:
		r.fail(http.StatusRequestEntityTooLarge, r.sprintf("The form exceeds %s bytes.", r.number(maxBody)))
	case err != nil:
		r.fail(http.StatusBadRequest, r.translate("The form is malformed or incomplete."))
	case !r.passesCSRFCheck():
		r.logRejection(fmt.Errorf("%w: CSRF check failed; a reverse proxy should forward the Host header", wire.ErrForbidden))
		r.servePage((*request).csrfErrorPage)
	default:
		r.servePage(page)
	}
}

func (r *request) servePage(page pageFunc) {
	html, err := r.render(page)
	switch {
	case err != nil:
		r.fail(http.StatusServiceUnavailable, err.Error())
	case r.redirect != "":
		r.sendRedirect(r.redirect)
	default:
		r.w.Header().Set("Content-Type", "text/html; charset=utf-8")
		r.w.WriteHeader(r.status)
		_, _ = r.w.Write(html)
	}
}
