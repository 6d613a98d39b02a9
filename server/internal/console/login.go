package console

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server/internal/auth"
)

const (
	// loginCookie begins the name of a login's cookie. The rest identifies the access token, because a browser shares
	// cookies between the ports of a host, which may lead to unrelated daemons. The port itself would not do: behind a
	// proxy, each replica may see another.
	loginCookie = "holdfast_login"

	csrfCookie    = "holdfast_csrf"
	sessionCookie = "holdfast_signed_in" // outlives the login, so that the sign-in page can say that it has ended
	loginLifetime = 12 * time.Hour

	// rememberSignOut gives the browser time to delete its cookie. Until then, other tabs could reconnect with it.
	rememberSignOut = time.Minute
)

// authenticate sets the caller from the login cookie.
func (r *request) authenticate() {
	if !r.svc.Auth.Required() {
		r.caller = auth.Local
		return
	}
	// The browser also sends the cookies of any console mounted at a parent path, or on another port.
	for _, cookie := range r.Cookies() {
		if caller, expiry := r.readLogin(cookie); caller != nil && !r.isSignedOut(cookie.Value) {
			r.caller = caller
			r.login = cookie.Value
			r.loginExpiry = expiry
			return
		}
	}
}

// readLogin returns the caller and expiry of a login. The caller is nil unless cookie is a login for this daemon.
func (r *request) readLogin(cookie *http.Cookie) (*auth.Caller, time.Time) {
	if !strings.HasPrefix(cookie.Name, loginCookie) {
		return nil, time.Time{}
	}
	caller, expiry, _ := r.svc.Auth.AuthenticateLogin(cookie.Value)
	return caller, expiry
}

// deleteLogins deletes the browser's logins for this daemon, except for the cookie with the given name.
func (r *request) deleteLogins(except string) {
	for _, cookie := range r.Cookies() {
		if caller, _ := r.readLogin(cookie); caller != nil && cookie.Name != except {
			r.setCookie(cookie.Name, "", -time.Second)
		}
	}
}

func (c *console) isSignedOut(login string) bool {
	_, found := c.signedOut.Load(login)
	return found
}

// csrfToken returns the token that forms must submit, and sets the CSRF cookie if one is needed. The token depends
// only on the browser's cookies, so every replica computes the same one.
func (r *request) csrfToken() string {
	if r.csrfSecret == "" {
		r.csrfSecret = rand.Text()
		r.setCookie(csrfCookie, r.csrfSecret, 0)
	}
	sum := sha256.Sum256([]byte("csrf " + r.csrfSecret))
	return hex.EncodeToString(sum[:])
}

// passesCSRFCheck reports whether a form was submitted from one of the console's own pages.
//
// Browsers omit Sec-Fetch-Site over plain HTTP. If a proxy also rewrites the Host header, a legitimate form appears
// to come from another origin, and only its token distinguishes it from a forgery.
func (r *request) passesCSRFCheck() bool {
	validToken := hmac.Equal([]byte(r.PostForm.Get("csrf")), []byte(r.csrfToken()))
	if r.sameOrigin() {
		// The token changes when another tab signs in.
		return validToken || r.URL.Path == "/signin" || r.URL.Path == "/signout"
	}
	// Without logins the token is not enough, because a sibling domain could have planted the CSRF cookie.
	return validToken && r.Header.Get("Sec-Fetch-Site") == "" && r.svc.Auth.Required()
}

// sameOrigin applies [http.CrossOriginProtection], but also accepts an Origin that matches X-Forwarded-Host. A page
// on another origin cannot set that header.
func (r *request) sameOrigin() bool {
	if new(http.CrossOriginProtection).Check(r.Request) == nil {
		return true
	}
	host, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Host"), ",")
	origin, err := url.Parse(r.Header.Get("Origin"))
	return err == nil && host != "" && origin.Host == host && r.Header.Get("Sec-Fetch-Site") == ""
}

func (r *request) csrfErrorPage(v *pageView) {
	r.errorPage(v, http.StatusForbidden,
		r.translate("This form has expired or came from another site. Go back, reload the page and try again."))
}

func (r *request) errorPage(v *pageView, status int, message string) {
	r.status = status
	v.Page = "error"
	v.Live = false
	v.Error = message
}

func (r *request) signInPage(v *pageView) {
	v.Page = "signin"
	v.Title = r.translate("Sign in") + " · Holdfast"
	v.Live = false
	v.Next = r.FormValue("next")
	// After a failed attempt, the URL lacks next, which a change of language must keep.
	v.URLPrefix = queryPrefix(r.urlWith("next", v.Next))
	if r.Method == http.MethodGet && r.login != "" && returnPath.MatchString(v.Next) { // another tab has signed in
		r.redirect = "." + v.Next
	}
	v.SessionEnded = r.caller == nil && r.cookie(sessionCookie) != ""
}

// returnPath matches the URLs that a sign-in may return to: the console's pages. Accepting any URL would create an open
// redirect.
var returnPath = regexp.MustCompile(`^/(|lock|overview|jobs|job|once|log)(\?[[:graph:]]*)?$`)

func (r *request) signIn(v *pageView) {
	r.signInPage(v)
	secret := strings.TrimSpace(r.PostForm.Get("token"))
	caller, err := r.svc.Auth.Authenticate(secret)
	if err != nil || caller == auth.Local {
		r.logRejection(wire.ErrUnauthenticated)
		r.status = http.StatusUnauthorized
		v.Error = r.translate("Invalid access token.")
		if expired, ok := errors.AsType[*auth.ExpiredError](err); ok {
			v.Error = r.sprintf("This access token expired at %s. Ask for a new one.", r.dateTime(expired.At))
		}
		return
	}
	r.logger().Info("console sign-in", "caller", caller.Name, "role", caller.Role)
	r.setCookie(sessionCookie, "1", 0)
	cookie := loginCookie + "_" + caller.LoginKeyID()
	r.deleteLogins(cookie)
	r.setCookie(cookie, caller.NewLogin(secret, r.now.Add(loginLifetime)), loginLifetime)
	r.redirect = "./"
	if returnPath.MatchString(v.Next) {
		r.redirect = "." + v.Next
	}
}

// signOut deletes the login's cookie and ends its streams. The browser ends those that other replicas serve.
func (r *request) signOut(*pageView) {
	if login, signedOut := r.login, &r.signedOut; login != "" {
		signedOut.Store(login, true)
		time.AfterFunc(rememberSignOut, func() { signedOut.Delete(login) })
	}
	r.logger().Info("console sign-out", "caller", r.caller.Name)
	r.deleteLogins("")
	r.setCookie(sessionCookie, "", -time.Second)
	r.redirect = "./"
}
