package console

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/wire"
)

const (
	updateInterval    = time.Second
	heartbeatInterval = 3 * time.Second // the longest pause between two renderings; live.js relies on it
)

// serveUpdates streams the changes to a page as server-sent events. Each rendering yields an event, even if it is
// empty, so silence means that the page is out of date. It returns when the client disconnects, the login ends, or the
// daemon shuts down.
func (r *request) serveUpdates(page pageFunc) {
	freeQuota, err := r.svc.Quota.Stream(r.caller)
	if err != nil {
		r.fail(wire.StatusOf(err), err.Error())
		return
	}
	defer freeQuota()
	ctx, cancel := r.svc.WaitContext(r.Context(), r.caller)
	defer cancel()
	if !r.loginExpiry.IsZero() {
		defer time.AfterFunc(time.Until(r.loginExpiry), cancel).Stop()
	}

	r.stream = true
	r.w.Header().Set("Content-Type", "text/event-stream")
	r.w.Header().Set("X-Accel-Buffering", "no") // turns off nginx's response buffering
	controller := http.NewResponseController(r.w)
	sent := sentFragments{}
	for ctx.Err() == nil {
		polled := r.monitor.Updated()
		html, err := r.render(page)
		if err != nil || r.isSignedOut(r.login) {
			return
		}
		if _, err := io.WriteString(r.w, cmp.Or(sent.update(string(html)), ":\n")+"\n"); err != nil {
			return
		}
		if err := controller.Flush(); err != nil {
			return
		}
		wait(ctx, nil, updateInterval)
		if r.URL.Path != "/lock" { // the lock page queries the store itself
			wait(ctx, polled, heartbeatInterval-updateInterval)
		}
	}
}

// wait blocks until ctx is done, ready is closed or the timeout elapses.
func wait(ctx context.Context, ready <-chan struct{}, timeout time.Duration) {
	select {
	case <-ctx.Done():
	case <-ready:
	case <-time.After(timeout):
	}
}

// sentFragments holds the HTML fragments that a client is displaying, by position in the page.
type sentFragments map[int]string

// update records the fragments in html and returns the changed ones as the data lines of an event.
func (sent sentFragments) update(html string) string {
	var event strings.Builder
	for i, fragment := range strings.SplitAfter(html, "</hx-partial>") {
		fragment = strings.TrimSpace(fragment)
		if sent[i] != fragment {
			sent[i] = fragment
			event.WriteString("data: " + strings.ReplaceAll(fragment, "\n", "\ndata: ") + "\n")
		}
	}
	return event.String()
}
