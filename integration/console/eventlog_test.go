//go:build integration

package console_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/holdfasttest"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// The headings of the event log's guide, each of which is followed by a query.
const (
	whoHeldIt  = "Who held it at 14:03?"
	whichIsHot = "Which lock is hot?"
	whoBrokeIt = "Who broke it?"
)

// guideTime is the time that the guide asks about.
const guideTime = "2026-12-22T14:03"

const eventTimeLayout = "2006-01-02T15:04:05.000000Z"

// An answer is a line of output from any of the guide's queries.
type answer struct {
	Lock, Holder, Caller, Until, Ended, By, Reason string

	Grants  int
	WaitedS float64 `json:"waited_s"`
}

// guideQuery returns the query under a heading of the guide, for the logs in dir. It changes only the time that the
// query asks about.
func guideQuery(t *testing.T, heading, dir, at string) *exec.Cmd {
	t.Helper()
	guide, err := os.ReadFile("../../docs/guides/observability.md")
	storetest.Must(t, err)
	query := regexp.MustCompile("(?s)## " + regexp.QuoteMeta(heading) + "\n.*?```sh\n(.*?)```").FindSubmatch(guide)
	if query == nil {
		t.Fatalf("the guide has no query under %q", heading)
	}
	cmd := exec.Command("sh", "-c", strings.Replace(string(query[1]), guideTime, at, 1))
	cmd.Dir = dir
	return cmd
}

// askGuide runs a guideQuery.
func askGuide(t *testing.T, heading, dir, at string) []answer {
	t.Helper()
	var stderr strings.Builder
	cmd := guideQuery(t, heading, dir, at)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil || stderr.Len() > 0 {
		t.Fatalf("%s: %v: %s", heading, err, &stderr)
	}
	var answers []answer
	for line := range bytes.Lines(output) {
		var a answer
		storetest.Must(t, json.Unmarshal(line, &a))
		answers = append(answers, a)
	}
	return answers
}

// A history stages holds on orders/42 around 14:03 in a synctest bubble, and gives each program its own log.
type history struct {
	*testing.T
	store driver.Store
	dir   string
}

// sleepUntil advances the clock to a time of day such as "14:02:30".
func (h *history) sleepUntil(clock string) {
	at, err := time.Parse(time.DateTime, "2026-12-22 "+clock)
	storetest.Must(h, err)
	<-time.After(time.Until(at))
}

// program returns a client whose clock is ahead by skew.
func (h *history) program(label string, skew time.Duration) *holdfast.Client {
	file, err := os.Create(filepath.Join(h.dir, label+".log"))
	storetest.Must(h, err)
	h.Cleanup(func() { _ = file.Close() })
	fmt.Fprintln(file, "starting\n42\n{\"msg\":\"other output\",\"lock\":\"orders/42\"}")
	shift := func(_ []string, a slog.Attr) slog.Attr {
		if at, err := time.Parse(eventTimeLayout, a.Value.String()); err == nil {
			return slog.String(a.Key, at.Add(skew).Format(eventTimeLayout))
		}
		return a
	}
	logger := slog.New(slog.NewJSONHandler(file, &slog.HandlerOptions{ReplaceAttr: shift}))
	return storetest.NewClient(h, h.store, &holdfast.Options{Label: label, Logger: logger})
}

func (h *history) acquire(clock, label string, opts ...holdfast.AcquireOption) *holdfast.Lease {
	h.sleepUntil(clock)
	return acquire(h.T, h.program(label, 0), "orders/42", opts...)
}

func (h *history) release(clock string, l *holdfast.Lease) {
	h.sleepUntil(clock)
	storetest.Must(h, l.Release())
}

// crash stops the renewals of a lease without logging anything.
func (h *history) crash(l *holdfast.Lease) {
	_, err := l.Detach(h.Context())
	storetest.Must(h, err)
}

func TestGuideFindsWhoHeldTheLock(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		stage func(*history)
		want  string
	}{
		"successive holders": {func(h *history) {
			h.release("14:02:59", h.acquire("14:01:00", "before"))
			h.release("14:03:10", h.acquire("14:02:59", "first"))
			h.release("14:05:00", h.acquire("14:03:50", "second"))
			h.release("14:07:00", h.acquire("14:06:00", "after"))
		}, "first released 14:03:10, second released 14:05:00"},

		"free": {func(h *history) {
			h.release("14:02:00", h.acquire("14:01:00", "before"))
			acquire(h.T, h.program("other", 0), "orders/420")
			h.release("14:05:00", h.acquire("14:04:00", "after"))
		}, ""},

		"crashed and replaced earlier": {func(h *history) {
			h.crash(h.acquire("14:00:00", "crashed"))
			h.release("14:04:00", h.acquire("14:02:00", "next"))
		}, "next released 14:04:00"},

		"crashed and replaced later": {func(h *history) {
			h.crash(h.acquire("14:02:50", "crashed"))
			h.release("14:11:00", h.acquire("14:10:00", "next"))
		}, "crashed unknown 14:10:00"},

		"crashed and never replaced": {func(h *history) { h.crash(h.acquire("14:02:50", "crashed")) }, "crashed unknown "},

		"readers": {func(h *history) {
			h.crash(h.acquire("13:00:00", "gone", holdfast.Shared()))
			h.release("13:11:00", h.acquire("13:10:00", "writer"))
			first := h.acquire("14:01:00", "first", holdfast.Shared())
			h.release("14:02:10", h.acquire("14:02:00", "brief", holdfast.Shared()))
			h.crash(h.acquire("14:02:50", "crashed", holdfast.Shared()))
			h.release("14:05:00", h.acquire("14:02:55", "second", holdfast.Shared()))
			h.release("14:06:00", first)
		}, "first released 14:06:00, crashed unknown , second released 14:05:00"},

		"minimum hold time": {func(h *history) {
			h.release("14:00:01", h.acquire("14:00:00", "cron", holdfast.HoldAtLeast(5*time.Minute)))
		}, "cron released 14:05:00"},

		"broken": {func(h *history) {
			stuck := h.acquire("14:00:00", "stuck")
			h.sleepUntil("14:03:01")
			storetest.Must(h, h.program("mia", 0).Break(h.Context(), "orders/42", stuck.Owner(), "hangs"))
			h.release("14:04:00", h.acquire("14:03:02", "next"))
		}, "stuck broken 14:03:01, next released 14:04:00"},

		"hand-off": {func(h *history) {
			h.sleepUntil("14:02:59.99")
			locks := h.program("web", 0)
			first := acquire(h.T, locks, "orders/42")
			time.AfterFunc(time.Millisecond, func() { _ = first.Release() })
			h.release("14:04:00", acquire(h.T, locks, "orders/42"))
		}, "web released 14:04:00"},

		"an earlier holder's clock is ahead": {func(h *history) {
			h.sleepUntil("14:01:00")
			h.release("14:01:01", acquire(h.T, h.program("ahead", 10*time.Second), "orders/42"))
			h.crash(h.acquire("14:01:02", "crashed", holdfast.TTL(time.Hour)))
		}, "crashed unknown "},

		"no fencing": {func(h *history) {
			h.store = storetest.OnGrant(h.store, func(hold *driver.Hold) { hold.Token = 0 })
			h.crash(h.acquire("14:00:00", "crashed"))
			h.release("14:04:00", h.acquire("14:02:00", "next"))
		}, "next released 14:04:00"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				h := &history{t, holdfasttest.New(), dir}
				h.sleepUntil("12:00:00")
				c.stage(h)
				h.sleepUntil("14:30:00")
			})
			var holds []string
			for _, a := range askGuide(t, whoHeldIt, dir, guideTime) {
				until := regexp.MustCompile(`\d\d:\d\d:\d\d`).FindString(a.Until)
				holds = append(holds, a.Holder+" "+a.Ended+" "+until)
			}
			if got := strings.Join(holds, ", "); got != c.want {
				t.Errorf("holds = %q, want %q", got, c.want)
			}
		})
	}
}

// The query compares times as text, so it would give a wrong answer for these.
func TestGuideRejectsOtherFormsOfTime(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	storetest.Must(t, os.WriteFile(filepath.Join(dir, "empty.log"), nil, 0o600))
	for _, at := range []string{"14:03", "'2026-12-22 14:03'", "2026-12-22T14:03Z", "2026-12-22T15:03:00+01:00"} {
		output, err := guideQuery(t, whoHeldIt, dir, at).CombinedOutput()
		if err == nil || !strings.Contains(string(output), "in UTC") {
			t.Errorf("%s: got %q and %v, want an error about the time", at, output, err)
		}
	}
}

// A Go program and its daemon both log a grant, but only the daemon knows the access token.
func TestGuidePrefersTheLineThatNamesTheCaller(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const grant = `{"event":"acquired","at":"2026-12-22T14:02:00.000000Z","lock":"orders/42","owner":"a","token":"1"`
	storetest.Must(t, os.WriteFile(filepath.Join(dir, "all.log"), []byte(grant+"}\n"+grant+`,"caller":"shop"}`), 0o600))
	if got := askGuide(t, whoHeldIt, dir, guideTime); len(got) != 1 || got[0].Caller != "shop" {
		t.Errorf("holds = %+v, want one by shop", got)
	}
}
