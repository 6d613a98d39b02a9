package main

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
)

// handleCommands are those for scripts that hold a lock over several commands.
func (a *app) handleCommands() []*cobra.Command {
	acquire := &cobra.Command{
		Use: "acquire NAME", Short: "Take a lock and print its handle, for scripts",
		Long: `Take a lock and print its handle, for scripts: eval "$(holdfast acquire NAME)" || exit`,
		RunE: a.hand, ValidArgsFunction: a.complete,
	}
	a.lockFlags(acquire.Flags(), "forever")
	renew := a.handleCommand("renew", "Extend the lock of a handle", a.print)
	a.flag(renew.Flags(), "ttl", "time", "30s", "how long from now", lifetime(&a.ttl))
	check := a.handleCommand("check", "Tell whether a handle still holds its lock, and extend it",
		func(l *holdfast.Lease) error {
			if a.json {
				return a.print(l)
			}
			return nil
		})
	release := a.handleCommand("release", "Release the lock of a handle", (*holdfast.Lease).Release)
	return []*cobra.Command{acquire, renew, check, release}
}

// hand acquires and leaves the lock to whoever gets the handle.
func (a *app) hand(cmd *cobra.Command, args []string) error {
	c, name, err := a.one(cmd, "NAME", args)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // it leaves the lock
	if !c.Info().Detach {
		return noHandles(c)
	}
	lease, err := a.acquire(c, name)
	if err != nil {
		return err
	}
	if err = a.print(lease); err != nil {
		_ = lease.Release() // nobody knows the handle
	}
	return err
}

func noHandles(c *client) error {
	return &message{Exit: 64, Event: "usage", Text: fmt.Sprintf(
		"a lock in the %s store ends with its process, so it has no handle: use holdfast run", c.Info().Name)}
}

// print prints the handle of a lease for a shell.
func (a *app) print(lease *holdfast.Lease) error {
	handle, err := lease.Detach(a.ctx)
	if err != nil {
		return err
	}
	token := strconv.FormatUint(lease.Token(), 10)
	if a.json {
		deadline, _ := lease.Deadline()
		printJSON(a.out, map[string]any{
			"name": lease.Name(), "handle": handle, "token": token, "expires_in_ms": time.Until(deadline).Milliseconds(),
		})
	} else {
		name := strings.ReplaceAll(lease.Name(), "'", `'\''`)
		fmt.Fprintf(a.out, "HOLDFAST_HANDLE=%s\nHOLDFAST_TOKEN=%s\nHOLDFAST_NAME='%s'\n", handle, token, name)
	}
	return a.out.Flush()
}

// failEval lets eval "$(holdfast acquire NAME)" fail with holdfast: a shell looks only at what it evaluates. The handle
// of an earlier lock must not pass for one of this.
func (a *app) failEval() {
	switch {
	case a.json:
	case a.name == "acquire":
		fmt.Printf("unset HOLDFAST_HANDLE; (exit %d)\n", a.result.Code())
	case a.name == "renew":
		fmt.Printf("(exit %d)\n", a.result.Code())
	}
}

// handleCommand makes a command that does something with the lock of a handle.
func (a *app) handleCommand(name, short string, do func(*holdfast.Lease) error) *cobra.Command {
	return &cobra.Command{
		Use: name + " [HANDLE]", Short: short, Long: short + ". The default for HANDLE is $HOLDFAST_HANDLE.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if env := os.Getenv("HOLDFAST_HANDLE"); len(args) == 0 && env != "" {
				args = []string{env}
			}
			if !a.unknown && (len(args) != 1 || args[0] == "") {
				a.problem("%s takes one HANDLE, or HOLDFAST_HANDLE", cmd.Name())
			}
			if err := a.check(cmd, ""); err != nil {
				return err
			}
			c, err := a.look()
			if err != nil {
				return err
			}
			defer c.Close() //nolint:errcheck // it leaves the lock
			if !c.Info().Detach {
				return noHandles(c)
			}
			lease, err := c.Adopt(a.ctx, args[0])
			if err == nil {
				err = do(lease)
			}
			if errors.Is(err, holdfast.ErrLost) {
				return &message{Exit: 77, Event: "lost", Text: "the handle does not hold its lock any more"}
			}
			return err
		},
	}
}
