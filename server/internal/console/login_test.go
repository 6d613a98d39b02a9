package console

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/server/internal/auth"
)

func TestSignIn(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("lock?name=a").want(303).wantHeader("Location", "./signin?next=%2Flock%3Fname%3Da")
		f.get("?live=1").want(401)
		f.get("assets/icon.svg").want(200).wantHeader("Connection", "close")
		f.header.Set("X-Forwarded-For", "192.0.2.7")
		f.post("signin", url.Values{"token": {"guessed"}}).want(401, "Invalid access token.").
			wantHeader("Connection", "close")
		f.post("signin", url.Values{"token": {strings.Repeat("x", maxBody)}}).want(413)
		for next, want := range map[string]string{
			"//evil.example": "./", `/\evil.example`: "./", "/../other": "./", "/lock?name=a%2Fb": "./lock?name=a%2Fb",
			"/jobs": "./jobs", "/job?name=a": "./job?name=a",
		} {
			f.post("signin", url.Values{"token": {f.secrets["mia"]}, "next": {next}}).wantHeader("Location", want)
		}
		f.post("signout", f.get("").want(200).form()).want(303)
		f.get("").want(303)
		for _, want := range []string{"invalid access token", "console sign-in", "forwarded_for=192.0.2.7 caller=mia"} {
			if !strings.Contains(f.log.String(), want) {
				f.Errorf("log does not contain %q:\n%s", want, &f.log)
			}
		}
	}, admin)
}

func TestLoginCookie(t *testing.T) {
	run(t, func(f *fixture) {
		f.header.Set("X-Forwarded-Proto", "https")
		cookie := f.signIn(admin)
		if !cookie.Secure || !cookie.HttpOnly || cookie.SameSite != http.SameSiteLaxMode || cookie.Path != "" {
			f.Errorf("cookie = %v, want Secure, HttpOnly, SameSite=Lax and the default path", cookie)
		}
		if strings.Contains(cookie.Value, f.secrets["mia"]) || strings.Contains(cookie.Value, f.tokens[0].Hash) {
			f.Error("the cookie contains the access token or its hash")
		}
		f.jar, _ = cookiejar.New(nil)
		for i := range cookie.Value {
			tampered := []byte(cookie.Value)
			tampered[i] ^= 1
			f.header.Set("Cookie", loginCookie+"="+string(tampered))
			f.get("").want(303)
		}
	}, admin)
}

func TestTokenFileCannotForgeLogin(t *testing.T) {
	run(t, func(f *fixture) {
		// The attacker has the viewer's secret, and runs the daemon's own code on a copy of the file.
		forger := auth.New(f.tokens, nil)
		adminCaller, err := forger.Authenticate(f.secrets[admin.Name])
		f.must(err)
		for _, guess := range []string{"", f.tokens[0].Hash, f.secrets[viewer.Name]} {
			f.header.Set("Cookie", loginCookie+"="+adminCaller.NewLogin(guess, time.Now().Add(time.Hour)))
			f.get("").want(303)
		}
	}, admin, viewer)
}

func TestPagesNameTheAccessToken(t *testing.T) {
	run(t, func(f *fixture) {
		f.hold("db-1/payroll[7] (access token shop)", "orders/42", time.Hour)
		advance(4 * time.Second)
		f.signIn(admin)
		f.get("").want(200, "shop db-1/payroll")
		f.get("lock?name=orders/42").want(200, "Access token shop", "Process 7")
	}, admin)
}

func TestLoginEnds(t *testing.T) {
	for name, endInOneMinute := range map[string]func(*fixture){
		"expiry":     func(*fixture) { advance(loginLifetime - time.Minute) },
		"revocation": func(f *fixture) { time.AfterFunc(time.Minute, func() { f.svc.Auth.SetTokens(nil) }) },
		"token expiry": func(f *fixture) {
			f.tokens[0].Expires = time.Now().Add(time.Minute)
			f.svc.Auth.SetTokens(f.tokens)
		},
		"role change": func(f *fixture) {
			f.tokens[0].Role = auth.RoleUser
			time.AfterFunc(time.Minute, func() { f.svc.Auth.SetTokens(f.tokens) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.header.Set("Cookie", loginCookie+"="+f.signIn(admin).Value) // the jar would discard it on expiry
				endInOneMinute(f)
				start := time.Now()
				f.stream(time.Hour).want(200)
				if elapsed := time.Since(start); elapsed != time.Minute {
					f.Errorf("the stream ended after %v, want 1m", elapsed)
				}
				f.get("").want(303)
			}, admin)
		})
	}
}

func TestViewerPermissions(t *testing.T) {
	run(t, func(f *fixture) {
		f.hold("worker", "orders/42", time.Hour)
		f.hold("worker", "stock/1", time.Hour)
		f.hold("waiter", "stock/1", time.Hour)
		advance(4 * time.Second)
		f.signIn(admin)
		f.post("lock?name=stock/1", f.get("lock?name=stock/1").form("typed", "stock/1", "reason", "r")).want(303)
		const path = "lock?name=orders/42"
		form := f.get(path).form("typed", "orders/42", "reason", "r")

		f.signIn(viewer)
		for _, page := range []string{"", "overview", "log"} {
			f.get(page).want(200).without("stock")
		}
		f.get("lock?name=stock/1").want(404)
		f.get(path).want(200, "Only an admin").without(form.Get("owner"))
		f.post(path, form).want(403, "This form has expired")
		form.Set("csrf", f.get(path).form().Get("csrf"))
		f.post(path, form).want(403, "You do not have permission")
	}, admin, viewer)
}

func TestBreakAcrossReplicas(t *testing.T) {
	for _, identities := range [][]auth.Identity{nil, {admin}} {
		run(t, func(f *fixture) {
			if identities != nil {
				f.signIn(admin)
			}
			f.acquire("worker", "a")
			form, first := f.get("lock?name=a").form("typed", "a", "reason", "stuck"), f.handler
			f.startReplica()
			f.post("lock?name=a", form).want(303)
			f.handler = first
			f.stream(5 * time.Second)
			f.get("lock?name=a").want(200, "You broke the lock", "“stuck”")
			f.startReplica()
			f.get("log").want(200, "removed worker a stuck", "1 record")
		}, identities...)
	}
}

func TestURLsAreRelative(t *testing.T) {
	run(t, func(f *fixture) {
		f.acquire("host/program[1]", "a")
		advance(4 * time.Second)
		for _, path := range []string{"", "?q=b", "lock?name=a", "lock", "overview", "once", "log", "signin"} {
			f.get(path).without(`="/`, "ZgotmplZ")
		}
		f.get("overview?theme=dark").wantHeader("Location", "./overview")
	})
}

func TestCrossOriginForms(t *testing.T) {
	const origin = "http://proxy.example"
	for name, c := range map[string]struct {
		header                    http.Header
		withTokens, withoutTokens int
	}{
		"same host":      {http.Header{"Origin": {"http://localhost"}}, 303, 303},
		"same origin":    {http.Header{"Origin": {origin}, "Sec-Fetch-Site": {"same-origin"}}, 303, 303},
		"forwarded host": {http.Header{"Origin": {origin}, "X-Forwarded-Host": {"proxy.example"}}, 303, 303},
		"rewritten host": {http.Header{"Origin": {origin}}, 303, 403},
		"sibling domain": {http.Header{"Origin": {origin}, "Sec-Fetch-Site": {"same-site"}}, 403, 403},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				form := f.get("signin").form("token", f.secrets["mia"])
				f.header = c.header
				f.post("signin", form).want(c.withTokens)
				f.header = http.Header{"Origin": {origin}}
				form.Del("csrf")
				f.post("signin", form).want(403)
			}, admin)
			run(t, func(f *fixture) {
				f.acquire("worker", "a")
				f.header = c.header
				f.post("lock?name=a", f.get("lock?name=a").form("typed", "a", "reason", "r")).want(c.withoutTokens)
			})
		})
	}
}

func TestSignOutEndsOnlyThatLoginsStreams(t *testing.T) {
	run(t, func(f *fixture) {
		other := f.signIn(admin)
		login := f.signIn(admin)
		form := f.get("").form()
		time.AfterFunc(time.Minute, func() { f.post("signout", form) })
		start := time.Now()
		f.stream(time.Hour).want(200)
		if elapsed := time.Since(start); elapsed > time.Minute+heartbeatInterval {
			f.Errorf("the stream ended after %v, want 1m", elapsed)
		}
		f.header.Set("Cookie", loginCookie+"="+login.Value) // as from a tab that reconnects before the cookie is deleted
		f.stream(time.Second).want(401)
		f.header.Set("Cookie", loginCookie+"="+other.Value)
		f.stream(time.Second).want(200)
	}, admin)
}

func TestSignOutInSecondTab(t *testing.T) {
	run(t, func(f *fixture) {
		f.signIn(admin)
		firstTab := f.get("").form()
		f.signIn(admin)
		f.post("signout", firstTab).want(303)
		signInPage := f.post("signout", firstTab).want(303).Header().Get("Location")
		form := f.get(signInPage[len("./"):]).form("token", f.secrets[admin.Name])
		f.post("signin", form).wantHeader("Location", "./")
	}, admin)
}

func TestSignInPageSaysWhatHasEnded(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("signin").want(200).without("has ended")
		f.signIn(admin)
		f.tokens[0].Expires = time.Now().Add(loginLifetime + time.Hour)
		f.svc.Auth.SetTokens(f.tokens)
		advance(loginLifetime)
		f.get("signin").want(200, "Your session has ended.")
		advance(2 * time.Hour)
		f.post("signin", url.Values{"token": {f.secrets[admin.Name]}}).want(401, "This access token expired at 13:00.")
	}, admin)
}

// A browser sends a host's cookies to all of its ports.
func TestLoginsToUnrelatedDaemonsOnOneHostCoexist(t *testing.T) {
	run(t, func(f *fixture) {
		all := f.tokens
		f.tokens = all[:1]
		f.startReplica()
		first := f.handler
		f.signIn(admin)
		f.tokens = all[1:]
		f.startReplica()
		f.signIn(viewer)
		page := f.get("").want(200, "tom")
		f.post("signout", page.form()).want(303)
		f.get("").want(303)
		f.get("signin").want(200).without("Your session has ended")
		f.handler = first
		f.get("").want(200, "mia", "HOLDFAST_ACCESS_TOKEN")
	}, admin, viewer)
}

func TestSigningInReplacesTheEarlierLogin(t *testing.T) {
	run(t, func(f *fixture) {
		f.signIn(admin)
		f.signIn(viewer)
		f.post("signout", f.get("").want(200, "tom").form()).want(303)
		f.get("").want(303)
	}, admin, viewer)
}

func TestChangeOfLanguageAfterAWrongTokenKeepsThePage(t *testing.T) {
	run(t, func(f *fixture) {
		page := f.post("signin", url.Values{"token": {"wrong"}, "next": {"/jobs"}}).want(401)
		page.wantLink("./signin?next=%2Fjobs&lang=zh")
	}, admin)
}
