package console

import (
	"cmp"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

// refused answers a form of another site, or from before a restart.
func (r *request) refused(v *pageView) {
	r.status, v.Page, v.Live = http.StatusForbidden, "missing", ""
	v.Error = r.t("This page is too old, or came from another site. Go back, load it again, and send the form once more.")
}

// ownPage matches the addresses of pages here. Others could lead to another site.
var ownPage = regexp.MustCompile(`^/\w*(\?|$)`)

func (r *request) signIn(v *pageView) {
	v.Page, v.Live, v.Title, v.Next = "signin", "", r.t("Sign in")+" · Holdfast", r.FormValue("next")
	if r.Method != http.MethodPost {
		return
	}
	secret := strings.TrimSpace(r.PostFormValue("token"))
	who, err := r.s.Auth.Authenticate(secret)
	if err != nil || secret == "" {
		r.status, v.Error = http.StatusUnauthorized, r.t("No such token.")
		return
	}
	from, _, _ := net.SplitHostPort(r.RemoteAddr)
	r.monitor.RecordSignIn(who, from)
	r.setCookie("holdfast", secret, 7*24*time.Hour)
	if r.next = "/"; ownPage.MatchString(v.Next) {
		r.next = v.Next
	}
}

func (r *request) signOut(*pageView) {
	r.setCookie("holdfast", "", -time.Second)
	r.next = "/"
}

// logPage shows who signed in and who freed what by this daemon.
func (r *request) logPage(v *pageView) {
	v.Page, v.Title = "log", r.t("Log")+" · Holdfast"
	l := &logView{Query: r.values.Get("q"), Empty: r.t("Nobody has signed in or freed a lock here.")}
	v.Log = l
	for _, c := range []string{"Time", "Who", "What", "Name", "Why"} {
		l.Columns = append(l.Columns, column{Key: strings.ToLower(c), Text: r.t(c)})
	}
	notes := r.monitor.Notes()
	since := r.monitor.Status().StartedAt
	if len(notes) == monitor.MaxNotes {
		since = notes[0].At
	}
	l.Since = r.f("History since %s", r.day(since))
	for _, n := range slices.Backward(notes) {
		row := logRow{Time: r.clock(n.At), Who: visible(n.Who), Why: visible(n.Reason)}
		row.Text = r.f("signed in from %s", cmp.Or(n.From, "?"))
		if n.Kind == "freed" {
			name := newName(n.Name)
			row.Name, row.Text = &name, r.f("freed it from %s", cmp.Or(visible(n.From), "?"))
		}
		text := strings.ToLower(strings.Join([]string{n.Name, n.Who, n.From, n.Reason}, "\n"))
		if n.Kind != "lost" && strings.HasPrefix(n.Name, r.who.Prefix) && strings.Contains(text, strings.ToLower(l.Query)) {
			l.Rows = append(l.Rows, row)
		}
	}
}
