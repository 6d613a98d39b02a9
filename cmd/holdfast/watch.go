package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

func (a *app) watchCommand() *cobra.Command {
	return &cobra.Command{
		Use: "watch [PREFIX]", Short: "Print who acquires and releases, as it happens", ValidArgsFunction: a.complete,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, prefix, err := a.prefixed(cmd, args)
			if err != nil {
				return err
			}
			defer c.Close() //nolint:errcheck // it holds nothing
			return a.watch(c, prefix)
		},
	}
}

const watchEvery = 250 * time.Millisecond

// watch compares looks at the store.
func (a *app) watch(c *client, prefix string) error {
	type hold struct{ name, owner string }
	before := map[hold]holdfast.Contender{}
	event := "held"
	for last, ok := time.Now(), true; ok; ok = a.out.Flush() == nil && driver.SleepJitter(a.ctx, watchEvery) {
		now := map[hold]holdfast.Contender{}
		var err error
		var r holdfast.LockInfo
		for r, err = range c.List(a.ctx, prefix) {
			for _, p := range r.Holders {
				now[hold{r.Name, p.Owner}] = p
			}
		}
		switch gap := time.Since(last); {
		case a.ctx.Err() != nil:
			continue
		case errors.Is(err, holdfast.ErrUnavailable):
			now = before
		case err != nil:
			return err
		default:
			if last = time.Now(); gap > 4*watchEvery {
				a.change("gap", "", &holdfast.Contender{Age: gap})
			}
		}
		for h, p := range before {
			if _, still := now[h]; !still {
				a.change("released", h.name, &p)
			}
		}
		for h, p := range now {
			if _, known := before[h]; !known {
				a.change(event, h.name, &p)
			}
		}
		before, event = now, "acquired"
	}
	return nil
}

func (a *app) change(event, name string, p *holdfast.Contender) {
	at := time.Now()
	switch {
	case a.json:
		printJSON(a.out, struct {
			Event  string    `json:"event"`
			Time   time.Time `json:"time"`
			Name   string    `json:"name,omitempty"`
			Holder *party    `json:"holder"`
		}{event, at, name, newParty(p)})
	case event == "gap":
		fmt.Fprintf(a.out, "%s gap of %s: changes may be missing\n", at.Format("15:04:05.000"), short(p.Age))
	default:
		fmt.Fprintf(a.out, "%s %-8s %s  %s\n", at.Format("15:04:05.000"), event, printable(name), describe(p))
	}
}

// complete offers the names in the store.
func (a *app) complete(cmd *cobra.Command, args []string, begin string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	a.quiet = true
	if a.check(cmd, "") != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	ctx, cancel := context.WithTimeout(a.ctx, time.Second)
	defer cancel()
	a.ctx, a.wait, a.elects = ctx, 0, false
	c, err := a.look()
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	defer c.Close() //nolint:errcheck // it holds nothing
	const leader = "leader/"
	if cmd.Name() == "elect" {
		begin = leader + begin
	}
	var names []string
	for r, err := range c.List(ctx, begin) {
		if err != nil || len(names) == 100 {
			break
		}
		if cmd.Name() == "elect" {
			r.Name = strings.TrimPrefix(r.Name, leader)
		}
		names = append(names, r.Name)
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
