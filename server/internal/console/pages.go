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
	v.Error = r.translate("This page is too old, or came from another site. Go back, load it again, and send the form once more.")
}

// ownPage matches the addresses of pages here. Others could lead to another site.
var ownPage = regexp.MustCompile(`^/\w*(\?|$)`)

func (r *request) signIn(v *pageView) {
	v.Page, v.Live, v.Title, v.Next = "signin", "", r.translate("Sign in")+" · Holdfast", r.FormValue("next")
	if r.Method != http.MethodPost {
		return
	}
	secret := strings.TrimSpace(r.PostFormValue("token"))
	who, err := r.svc.Auth.Authenticate(secret)
	if err != nil || secret == "" {
		r.status, v.Error = http.StatusUnauthorized, r.translate("No such token.")
		return
	}
	from, _, _ := net.SplitHostPort(r.RemoteAddr)
	r.monitor.RecordSignIn(who, from)
	r.setCookie("holdfast", secret, 7*24*time.Hour)
	if r.redirect = "/"; ownPage.MatchString(v.Next) {
		r.redirect = v.Next
	}
}

func (r *request) signOut(*pageView) {
	r.setCookie("holdfast", "", -time.Second)
	r.redirect = "/"
}

// logPage shows who signed in and who freed what by this daemon.
func (r *request) logPage(v *pageView) {
	v.Page, v.Title = "log", r.translate("Log")+" · Holdfast"
	l := &logView{Query: r.query.Get("q"), Empty: r.translate("Nobody has signed in or freed a lock here.")}
	v.Log = l
	for _, c := range []string{"Time", "Who", "What", "Name", "Why"} {
		l.Columns = append(l.Columns, column{Key: strings.ToLower(c), Text: r.translate(c)})
	}
	notes := r.monitor.Notes()
	since := r.monitor.Status().StartedAt
	if len(notes) == monitor.MaxNotes {
		since = notes[0].At
	}
	l.Since = r.sprintf("History since %s", r.dateTime(since))
	for _, n := range slices.Backward(notes) {
		row := logRow{Time: r.clock(n.At), Who: escapeInvisible(n.Who), Why: escapeInvisible(n.Reason)}
		row.Text = r.sprintf("signed in from %s", cmp.Or(n.From, "?"))
		if n.Kind == "freed" {
			name := newNameView(n.Name)
			row.Name, row.Text = &name, r.sprintf("freed it from %s", cmp.Or(escapeInvisible(n.From), "?"))
		}
		text := strings.ToLower(strings.Join([]string{n.Name, n.Who, n.From, n.Reason}, "\n"))
		if n.Kind != "lost" && strings.HasPrefix(n.Name, r.caller.Prefix) && strings.Contains(text, strings.ToLower(l.Query)) {
			l.Rows = append(l.Rows, row)
		}
	}
}
