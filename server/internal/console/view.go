package console

import (
	"crypto/sha256"
	"encoding/hex"
	"net/url"
	"strings"

	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

// pageView is the data passed to a page's template. All of its text is already formatted and translated.
type pageView struct {
	Page         string // the template's name
	Title        string
	Lang         string // "en" or "zh"
	Theme        string // "light", "dark", or "" to follow the system
	AssetVersion string
	Now          string // the server's time in RFC 3339 format, from which the browser computes ages
	URL          string // of this page
	URLPrefix    string // the same, ready for another query parameter
	Live         bool   // the page has an update stream
	CSRF         string
	Caller       *auth.Caller
	HasLogin     bool
	SessionEnded bool   // this browser was signed in earlier
	Next         string // the page to return to after signing in
	Error        string
	Store        storeView
	List         *listView // set on pages with a table

	// Only the field that corresponds to Page is set.
	Locks    *locksView
	Lock     *lockView
	Overview *overviewView
	Jobs     *jobsView
	Job      *jobView
	Once     *onceView
	Log      *logView
}

// T translates a template's static text.
func (v *pageView) T(english string) string { return (&locale{lang: v.Lang}).translate(english) }

// A span is a run of text with one style.
type span struct {
	Text               string
	Strong, Warn, Code bool
	Link               string
	Time               *timeView
}

// A timeView is a point in time, or a duration that the browser keeps up to date.
type timeView struct {
	Text  string // such as "14:31:38", "12 Dec, 14:31" or "5m 03s"
	At    string // in RFC 3339 format
	Title string // the tooltip
	Ticks string // "up" for the time since At, "down" for the time until At, or "" for fixed text
}

// A nameView is a lock name with its invisible characters escaped.
type nameView struct {
	Full  string
	Parts []string // Full, split at slashes
	URL   string   // of the lock's page
}

func newNameView(name string) nameView {
	full := escapeInvisible(name)
	return nameView{Full: full, Parts: strings.Split(full, "/"), URL: "./lock?name=" + url.QueryEscape(name)}
}

// displayLabel parses a contender's label and escapes its invisible characters.
func displayLabel(label string) monitor.Label { return monitor.ParseLabel(escapeInvisible(label)) }

type link struct {
	Text     string
	Count    string // optional
	URL      string
	Selected bool
}

// A checkItem is a statement with a check mark or, unless OK is set, a warning sign.
type checkItem struct {
	OK   bool
	Text []span
}

// elementID derives an HTML ID that stays the same across updates.
func elementID(keys ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(keys, "\n")))
	return "x" + hex.EncodeToString(sum[:8])
}
