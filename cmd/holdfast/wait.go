package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast"
)

// acquireAll takes locks one after the other. If one is lost while the next is waited for, it begins again.
func (a *app) acquireAll(c *client, names []string) ([]*holdfast.Lease, error) {
	for {
		var leases []*holdfast.Lease
		for _, name := range names {
			lease, err := a.acquire(c, name)
			if err != nil {
				return nil, err // Close releases the others
			}
			leases = append(leases, lease)
		}
		if !slices.ContainsFunc(leases, func(l *holdfast.Lease) bool { return !l.Valid() }) {
			return leases, nil
		}
		for _, l := range leases {
			_ = l.Release()
		}
	}
}

// acquire takes the lock and tells meanwhile who has it.
func (a *app) acquire(c *client, name string) (*holdfast.Lease, error) {
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(a.ctx)
	if !a.quiet && a.wait != 0 {
		wg.Go(func() { a.tellWait(ctx, c, name) })
	}
	lease, err := c.Acquire(a.ctx, name, a.request()...)
	cancel()
	wg.Wait()
	switch {
	case a.ctx.Err() != nil:
		if err == nil {
			_ = lease.Release()
		}
		return nil, context.Cause(a.ctx)
	case err == nil:
		return lease, nil
	case errors.Is(err, holdfast.ErrHeld):
		return nil, a.busy(c, name, err)
	}
	return nil, err
}

// busy is the end of a command that did not get the lock.
func (a *app) busy(c *client, name string, err error) *message {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	m := &message{Exit: 75, Event: "busy", Name: name, Text: printable(name) + " was held by somebody else"}
	if r, e := c.Inspect(ctx, name); e == nil && len(r.Holders) > 0 {
		m.Text, m.Holder = state(&r), newParty(&r.Holders[0])
	} else if e, ok := errors.AsType[*holdfast.Error](err); ok && e.Holder != "" {
		m.Text = printable(name) + " was held by " + printable(e.Holder)
	}
	if a.wait > 0 {
		m.Exit, m.Text = 76, fmt.Sprintf("waited %s in vain: %s", short(a.wait), m.Text)
	}
	if a.skip {
		m.Exit, m.Event, m.Text = 0, "skipped", m.Text+"; skipped"
		if a.keeps {
			m.Text += ", as the job runs or has just run"
		}
	}
	return m
}

// tellWait shows who holds the name: on a terminal in a line that is written anew each second, elsewhere once, when the
// wait has lasted 10 s. Who stands for election may wait for months, so that is not told.
func (a *app) tellWait(ctx context.Context, c *client, name string) {
	live := terminal(os.Stderr) && !a.json
	every := 10 * time.Second
	if live {
		every = time.Second
	}
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for shown := false; ; {
		select {
		case <-ctx.Done():
			if shown {
				a.line("")
			}
			return
		case <-ticker.C:
		}
		r, err := c.Inspect(ctx, name)
		if err != nil || len(r.Holders) == 0 {
			continue
		}
		text := "waiting"
		if i := slices.IndexFunc(r.Waiters, func(p holdfast.Contender) bool { return p.Owner == a.ownerOf(c, name) }); i > 0 {
			text += fmt.Sprintf(", %d more before us", i)
		}
		text += ": " + state(&r)
		if live {
			shown = true
			a.line(text)
			continue
		}
		if !a.elects {
			a.say(&message{Event: "waiting", Name: name, Text: text, Holder: newParty(&r.Holders[0])})
		}
		return
	}
}

// line writes the last line of the terminal anew.
func (a *app) line(text string) {
	if size, err := unix.IoctlGetWinsize(int(os.Stderr.Fd()), unix.TIOCGWINSZ); err == nil && size.Col > 1 {
		if runes := []rune(text); len(runes) >= int(size.Col) {
			text = string(runes[:size.Col-1])
		}
	}
	fmt.Fprint(os.Stderr, "\r\x1b[K"+text)
}
