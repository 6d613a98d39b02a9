package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver/netcall"
	"github.com/holdfast-go/holdfast/internal/audit"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/jobs"
)

// A lockBreak says who removed a holder from a lock, when and why.
type lockBreak struct {
	Time        time.Time `json:"time"`
	By          string    `json:"by"`
	Reason      string    `json:"reason,omitempty"`
	Holder      string    `json:"holder"`
	Token       uint64    `json:"token,string,omitempty"`
	Unconfirmed bool      `json:"unconfirmed,omitempty"` // the store did not respond to the break
}

// String returns a text such as "by ops@web1 at 2026-12-22 03:12:45 UTC: stuck".
func (b *lockBreak) String() string {
	text := fmt.Sprintf("by %s at %s", printable(b.By), formatTime(b.Time))
	if b.Unconfirmed {
		text += " (unconfirmed)"
	}
	if b.Reason != "" {
		text += ": " + printable(b.Reason)
	}
	return text
}

// breaksOf returns the latest breaks of the named lock, newest first. A failure is only a warning, because the state of
// the lock matters more.
func (c *client) breaksOf(name string) []*lockBreak {
	ctx, cancel := netcall.WithRequestTimeout(c.app.ctx)
	defer cancel()
	records, err := audit.Breaks(ctx, c.Store(), c.Prefix()+name)
	if err != nil {
		text := fmt.Sprintf("cannot tell whether %s has been broken: %s", printable(name), errorText(err))
		c.app.inform(&message{Event: "warning", Name: name, Text: text})
	}
	var breaks []*lockBreak
	for i := range records {
		r := &records[i]
		breaks = append(breaks, &lockBreak{
			Time: r.Time, By: r.Caller, Reason: r.Reason, Holder: r.Label, Token: r.Token, Unconfirmed: r.Unconfirmed,
		})
	}
	return breaks
}

// breaksOfRuns returns the break of each run whose lock was broken, by the run's ID.
func (c *client) breaksOfRuns(job *jobs.Job) map[string]*lockBreak {
	byLock := map[string][]*lockBreak{}
	byRun := map[string]*lockBreak{}
	for i := range job.Runs {
		run := &job.Runs[i]
		lock := cmp.Or(run.Lock, job.Name)
		if _, read := byLock[lock]; !read {
			byLock[lock] = c.breaksOf(lock)
		}
		for _, b := range byLock[lock] {
			if sameGrant(b.Token, run.Token) {
				byRun[run.ID] = b
			}
		}
	}
	return byRun
}

// sameGrant reports whether two fencing tokens come from one grant. A listing does not count local hand-offs.
func sameGrant(a, b uint64) bool {
	first, _ := format.UnpackToken(a)
	second, _ := format.UnpackToken(b)
	return first != 0 && first == second
}
