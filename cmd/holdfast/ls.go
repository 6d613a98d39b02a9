package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/store/daemonlock"
)

// one reads the only argument of a command, and opens the store to look at it.
func (a *app) one(cmd *cobra.Command, what string, args []string) (*client, string, error) {
	arg := ""
	switch {
	case a.unknown:
	case len(args) != 1 || args[0] == "":
		a.problem("%s takes one %s", cmd.Name(), what)
	default:
		arg = args[0]
	}
	if err := a.check(cmd, arg); err != nil {
		return nil, "", err
	}
	c, err := a.look()
	return c, arg, err
}

// prefixed is one for commands whose argument may be missing.
func (a *app) prefixed(cmd *cobra.Command, args []string) (*client, string, error) {
	if len(args) == 0 || len(args) == 1 && args[0] == "" {
		if err := a.check(cmd, ""); err != nil {
			return nil, "", err
		}
		c, err := a.look()
		return c, "", err
	}
	return a.one(cmd, "PREFIX", args)
}

func (a *app) showCommand() *cobra.Command {
	return &cobra.Command{
		Use: "show NAME", Short: "Show who holds a name and who waits for it",
		ValidArgsFunction: a.complete,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, name, err := a.one(cmd, "NAME", args)
			if err != nil {
				return err
			}
			defer c.Close() //nolint:errcheck // it holds nothing
			r, err := c.Inspect(a.ctx, name)
			if err != nil {
				return err
			}
			a.show(&r)
			return nil
		},
	}
}

func (a *app) show(r *holdfast.LockInfo) {
	if a.json {
		a.printRecord(r)
		return
	}
	if len(r.Holders) < 2 {
		fmt.Fprintln(a.out, state(r))
	} else {
		fmt.Fprintf(a.out, "%s is held %s by\n", printable(r.Name), kind(r))
		for i := range r.Holders {
			fmt.Fprintf(a.out, "  %s\n", describe(&r.Holders[i]))
		}
	}
	for i := range r.Waiters {
		w := &r.Waiters[i]
		fmt.Fprintf(a.out, "  waits: %s, %s, for %s\n", printable(w.Label), mode(w.Limit), short(w.Age))
	}
}

// kind is the mode of a name's holders, and of a semaphore how much of it is taken.
func kind(r *holdfast.LockInfo) string {
	if len(r.Holders) == 0 {
		return "-"
	}
	m := mode(r.Holders[0].Limit)
	if m == "semaphore" {
		return fmt.Sprintf("%d/%d", len(r.Holders), r.Holders[0].Limit)
	}
	return m
}

func (a *app) printRecord(r *holdfast.LockInfo) {
	out := struct {
		Name    string   `json:"name"`
		Mode    string   `json:"mode,omitempty"`
		Limit   int      `json:"limit,omitempty"`
		Holders []*party `json:"holders"`
		Waiters []*party `json:"waiters,omitempty"`
	}{Name: r.Name, Holders: []*party{}}
	for i := range r.Holders {
		out.Holders = append(out.Holders, newParty(&r.Holders[i]))
		if out.Mode = mode(r.Holders[0].Limit); out.Mode == "semaphore" {
			out.Limit = r.Holders[0].Limit
		}
	}
	for i := range r.Waiters {
		out.Waiters = append(out.Waiters, newParty(&r.Waiters[i]))
	}
	printJSON(a.out, out)
}

func (a *app) lsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls [PREFIX]", Short: "List the names that are held", ValidArgsFunction: a.complete,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, prefix, err := a.prefixed(cmd, args)
			if err != nil {
				return err
			}
			defer c.Close() //nolint:errcheck // it holds nothing
			var page []holdfast.LockInfo
			head := true
			for r, err := range c.List(a.ctx, prefix) {
				if err != nil {
					return err
				}
				if page = append(page, r); len(page) == 1000 { // a long list is sorted by pages, so that it begins at once
					a.list(page, head)
					page, head = page[:0], false
				}
			}
			a.list(page, head)
			return nil
		},
	}
}

func (a *app) list(page []holdfast.LockInfo, head bool) {
	slices.SortFunc(page, func(x, y holdfast.LockInfo) int { return cmp.Compare(x.Name, y.Name) })
	table := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', 0)
	if head && len(page) > 0 && !a.json {
		fmt.Fprintln(table, "NAME\tMODE\tWAITERS\tFOR\tHOLDER")
	}
	for i := range page {
		r := &page[i]
		if a.json {
			a.printRecord(r)
			continue
		}
		since, who, waiters := "-", "-", "-"
		if len(r.Waiters) > 0 { // some stores do not know them
			waiters = strconv.Itoa(len(r.Waiters))
		}
		if len(r.Holders) > 0 {
			since, who = short(r.Holders[0].Age), printable(r.Holders[0].Label)
		}
		if len(r.Holders) > 1 {
			who += fmt.Sprintf(" and %d more", len(r.Holders)-1)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n", printable(r.Name), kind(r), waiters, since, who)
	}
	_ = table.Flush() // an error of stdout is found at the end
}

func (a *app) breakCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "break NAME --token N [--reason TEXT]", Short: "Free a name that somebody else holds, at once",
		ValidArgsFunction: a.complete, RunE: a.free,
	}
	cmd.Flags().StringVar(&a.token, "token", "", "the hold's `token`, as show prints it")
	cmd.Flags().StringVar(&a.owner, "owner", "", "the hold's `owner`, in place of the token")
	cmd.Flags().StringVar(&a.reason, "reason", "", "`text` that is printed, for your log")
	return cmd
}

func (a *app) free(cmd *cobra.Command, args []string) error {
	if a.token == "" && a.owner == "" {
		a.problem("--token or --owner is missing: look with holdfast show, so that you free the hold that you mean")
	}
	c, name, err := a.one(cmd, "NAME", args)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // it holds nothing
	r, err := c.Inspect(a.ctx, name)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(r.Holders, func(p holdfast.Contender) bool {
		return (a.owner == "" || wire.SameOwner(p.Owner, a.owner)) &&
			(a.token == "" || a.token == strconv.FormatUint(p.Token, 10))
	})
	if i >= 0 && !c.Info().Break {
		return &message{Exit: 64, Event: "usage", Name: name, Text: "a lock in the " + c.Info().Name +
			" store can only be freed by ending its process: " + state(&r)}
	} else if i >= 0 {
		err = c.Break(daemonlock.WithBreakReason(a.ctx, a.reason), name, r.Holders[i].Owner)
	}
	if i < 0 || errors.Is(err, holdfast.ErrLost) {
		return &message{Exit: 1, Event: "unchanged", Name: name, Text: "nothing was changed: " + state(&r)}
	} else if err != nil {
		return err
	}
	who := &r.Holders[i]
	text := fmt.Sprintf("%s was taken from %s", printable(name), printable(who.Label))
	if a.reason != "" {
		text += ": " + printable(a.reason)
	}
	if who.TTL > 0 {
		text += fmt.Sprintf("; it may go on for %s until it learns that", short(who.TTL/3))
	}
	a.say(&message{Event: "broken", Name: name, Text: text, Holder: newParty(who)})
	return nil
}
