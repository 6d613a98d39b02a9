package console

import (
	"time"

	"github.com/holdfast-go/holdfast/server/internal/auth"
)

// The console's templates get a page and no more: all words, numbers and addresses in it are ready. Only the labels
// that never change stand in the templates, in English, and go through pageView.T.

// pageView is what every template gets. Of the pointers at its end, the one that Page names is set.
type pageView struct {
	Page   string // the template: "signin", "locks", "lock", "overview", "once" or "log"
	Title  string // of the tab
	Lang   string // "en" or "zh"
	Theme  string // "light" or "dark"; "" follows the system
	Build  string // changes with the assets: for "/assets/console.css?v="
	Now    string // by the server's clock, in RFC 3339: ages grow by it, not by the browser's clock
	Path   string // this address without lang and theme, ending in "?" or "&": add "lang=zh" or "theme=dark"
	Live   string // the address of the stream that keeps this page fresh; "" without one
	CSRF   string // the field "csrf" of every form
	Who    *auth.Caller
	Leave  bool   // there is something to sign out of
	Next   string // where to go after signing in: the field "next"
	Error  string
	Store  storeView
	Stream bool // this is an update: the texts of ages are "", the script fills them in

	List     *listView // of the pages "locks" and "once"
	Locks    *locksView
	Lock     *lockView
	Overview *overviewView
	Once     *onceView
	Log      *logView
}

// part is a piece of a sentence.
type span struct {
	Text   string
	Strong bool
	Warn   bool // with Strong: in the colour of what is wrong
	Code   bool // to type or copy
	Link   string
	Time   *timeView
}

// moment is a time, or an age that the browser goes on counting.
type timeView struct {
	Text  string // "14:31:38", "12 Dec", "5m 03s"
	At    string // the time in RFC 3339, for datetime="…"
	Title string // the exact time, for people
	Ticks string // "up": Text is the time since At; "down": until At; "": it does not change
}

// lockName is that of a lock.
type nameView struct {
	Full  string   // for titles, with control characters as \u202e
	Parts []string // between the slashes, made safe in the same way. The last one counts
	URL   string   // of its page
}

// client is the label of a holder or waiter.
type labelView struct {
	Text string // "wh-2/stock-sync"
	PID  string // "2213", or ""
}

// link leads to another view of the page.
type link struct {
	Text   string
	Count  string // "18", or ""
	URL    string
	Chosen bool
}

type storeView struct {
	Down bool
	Text string // "Redis answers" or "Redis does not answer"
	Took string // "0.4 ms"
}

type locksView struct {
	Headline string // it changes only with the number or kind of what is wrong
	Well     string // what "All is well" means, or ""
	Wrong    []alertView
	More     *link  // "and 3 more"
	Down     []span // if the store does not answer: what follows from it …
	DownWhy  string // … its own words …
	AsOf     string // … and "As it was at 14:35:58"

	Rows []lockRow
}

// listView is a list with a search, filters, columns and pages.
type listView struct {
	Action  string            // the address of the page
	Search  string            // what can be searched for
	Query   string            // what is searched for: the field "q"
	Hidden  map[string]string // the other fields of the search form
	Filters []link
	Columns []column
	Empty   []span // in place of the table
	Footer  string // "18 locks", "1–50 of 18,204 locks"
	Back    string // addresses of pages, or ""
	Next    string
}

type alertView struct {
	ID   string
	Name nameView
	Text []span
}

type column struct {
	Key    string // "name", "holder", "held", "since", "waiting", "longest": for classes
	Text   string
	URL    string // sorts by it; "" if that is not possible
	Sorted string // "ascending", "descending" or "", as in aria-sort
}

type lockRow struct {
	ID      string // in the document, the same as long as the lock is held
	Name    nameView
	Kind    string // "election", "shared", "semaphore 4 of 4" or ""
	Holder  labelView
	More    string // "+ 3 more" or ""
	Ends    []span // "not renewed, ends in 7s", or none
	Held    timeView
	Late    bool // Held is too long
	Since   timeView
	Waiting string // "7", "2 stand by" or ""
	StandBy bool
	Longest timeView // wait
	TooLong bool     // Longest is
}

type lockView struct {
	Name    nameView
	Old     string // why this is not how it is now, or ""
	Answer  []span
	Freed   *breakView // what came of a freeing in the last minutes
	Picture timeline
	Queue   []waiterRow
	Events  []eventRow
	Since   string // "History since 16 Dec, 08:02"
	Holders []holderView
}

// picture is the last hour. All positions and sizes are percents, such as "12.5".
type timeline struct {
	Label string // the picture in a sentence
	Lanes []lane // the last one is who waited
	Axis  []tick
}

type lane struct {
	Label   string
	Bars    []bar
	Longest string    // "5m 03s"; for who waited, the most at a time
	Now     *timeView // in place of Longest: the hold that goes on is the longest
	longest time.Duration
	Total   string // for the table: how long it was held in all
	Late    bool   // Longest is too long
	Waiting bool
	Lost    string // where in the lane a lock was lost, or ""
}

type bar struct {
	X, Y, Width, Height string
	Late                bool
}

type tick struct{ X, Text string }

type waiterRow struct {
	ID    string
	Place int
	Who   labelView
	Waits timeView
}

type eventRow struct {
	Time  timeView
	Who   labelView // before the text; may be empty
	Text  []span
	Quiet bool // ordinary hand-overs
	Bad   bool // a lost lock
}

type holderView struct {
	ID                     string
	Host, Program, Process string
	Since                  timeView
	Lease                  []span // "renewed 4s ago, 26s left"
	Token, Owner           string // "" if there is none, or it is not for this reader
	Others                 *link  // "1 more lock held by wh-2"
	Safe                   []span // is it safe to free?
	IfFreed                [][]span
	Form                   *breakForm // nil: who reads may not free it; then Refused says so
	Refused                string
}

// freeForm posts to URL: csrf, owner, token, typed, reason.
type breakForm struct {
	URL, Owner, Token string
	Type              string // what must be typed: the name, or the token
	Typed, Reason     string // as they were sent last
	TypedError        string
	ReasonError       string
	Open              bool
}

type breakView struct {
	Headline []span // "You freed it at 14:37:02"
	Lines    []checkItem
}

// checked is a sentence with a tick (OK) or an exclamation mark.
type checkItem struct {
	OK   bool
	Text []span
}

type overviewView struct {
	Ranges  []link // "1 hour", "24 hours"
	Wait    chart
	Much    chart
	Fast    chart
	Spent   panel
	Lost    panel
	Promise panel
}

// chart is a question, its answer, and the proof for uPlot.
type chart struct {
	Question string
	Answer   []span
	Warn     bool
	Label    string // the picture in a sentence
	// Data is JSON: {"x": [seconds since 1970, …], "lines": [{"label": "held", "kind": "held" or "warn",
	// "y": [1, null, …]}, …],
	// "limit": 60, "limitLabel": "too long: over 1 minute", "unit": "s" or "", "zone": minutes east of Greenwich}
	Data  string
	Head  []string   // of the same as a table
	Table [][]string // with at most a dozen rows
}

type panel struct {
	Question string
	Answer   []span
	Warn     bool
	Bars     []spent
	Events   []lost
	Promises []checkItem
}

type spent struct {
	Name  nameView
	Width string // percent
	Time  string
}

type lost struct {
	Time timeView
	Name nameView
	Text string
}

// onceView shows the runs of package once.
type onceView struct {
	Note []span // what to do about those that were interrupted, or none
	Rows []runRow
}

type runRow struct {
	ID          string
	Key         nameView // its URL is that of the lock, if somebody runs it
	State       string
	Interrupted bool
	By          labelView
	Since       timeView
	Until       timeView // the key is remembered
}

type logView struct {
	Note []span
	Rows []logRow
}

type logRow struct {
	Time                 timeView
	User, Action, Reason string
	Name                 nameView
}

// T translates a template's static text.
func (v *pageView) T(english string) string { return (&locale{lang: v.Lang}).translate(english) }
