package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/supervise"
	"github.com/holdfast-go/holdfast/internal/wire"
)

func (a *app) runCommand() *cobra.Command {
	cmd := a.lockCommand("run", "Run a command under a lock, or under several", "forever", "fail", a.run)
	cmd.Use = "run [FLAGS] NAME... -- COMMAND [ARG...]"
	return cmd
}

func (a *app) cronCommand() *cobra.Command {
	cmd := a.lockCommand("cron", "Run a job that many hosts start: one runs it, the others skip it", "0", "skip",
		func(cmd *cobra.Command, args []string) error {
			a.keeps = true
			if !a.oneHost && (a.store == "" || strings.HasPrefix(a.store, "file:")) {
				a.problem("files exclude this host only: name a shared --store, or say --one-host if no other host starts the job")
			}
			return a.run(cmd, args)
		})
	cmd.Flags().BoolVar(&a.oneHost, "one-host", false, "only this host starts the job, so files will do")
	return cmd
}

// lockCommand makes a command that runs another under a lock. wait and busy are the defaults of its flags.
func (a *app) lockCommand(
	name, short, wait, busy string, run func(*cobra.Command, []string) error,
) *cobra.Command {
	cmd := &cobra.Command{
		Use: name + " [FLAGS] NAME -- COMMAND [ARG...]", Short: short, RunE: run, ValidArgsFunction: a.complete,
		DisableFlagsInUseLine: true,
	}
	a.lockFlags(cmd.Flags(), wait)
	a.flag(cmd.Flags(), "on-busy", "fail|skip", busy, "skip ends with 0 if somebody else holds the lock",
		choice(&a.skip, "fail", "skip"))
	cmd.Flags().StringVar(&a.second, "fallback", "", "`URL` of a store to use while the first is down")
	cmd.Flags().BoolVar(&a.failOpen, "fail-open", false, "run without a lock while the store is down, and say so")
	a.commandFlags(cmd.Flags())
	return cmd
}

// split reads NAME... -- COMMAND…. A name that begins with "-" has a "--" before it, too.
func (a *app) split(cmd *cobra.Command, args []string) (names, command []string) {
	dash := cmd.ArgsLenAtDash()
	if dash < 0 {
		dash = len(args)
	}
	names, command = args[:dash], args[dash:]
	if dash == 0 && len(args) > 1 && strings.HasPrefix(args[0], "-") && args[1] == "--" {
		names, command = args[:1], args[2:]
	}
	usage := cmd.CommandPath() + " NAME -- COMMAND"
	switch {
	case cmd.ArgsLenAtDash() < 0 && len(args) > 1:
		a.problem("put -- between the name and the command: %s %s -- %s",
			cmd.CommandPath(), args[0], strings.Join(args[1:], " "))
		return nil, nil
	case a.unknown && len(names) != 1:
	case len(names) == 0 || slices.Contains(names, ""):
		a.problem("the name is missing: %s", usage)
	case len(names) > 1 && cmd.Name() != "run":
		a.problem("there is more than one name: %q", names)
	}
	if len(command) == 0 {
		a.problem("the command is missing: %s", usage)
	}
	return slices.Compact(slices.Sorted(slices.Values(names))), command // the order of AcquireAll
}

// prepare reads the arguments of a command that runs another, and opens the store.
func (a *app) prepare(cmd *cobra.Command, args []string) (c *client, names, command []string, err error) {
	if names, command = a.split(cmd, args); a.elects && len(names) > 0 {
		names[0] = "leader/" + names[0]
	}
	if strings.HasPrefix(a.store, "memory:") {
		a.problem("a lock in memory:// excludes nobody: each process has its own")
	}
	if err := a.check(cmd, names...); err != nil {
		return nil, nil, nil, err
	}
	if err := supervise.Check(command[0]); err != nil {
		return nil, nil, nil, err
	}
	if a.label == "" {
		host, _ := os.Hostname()
		a.label = fmt.Sprintf("%s/%s[%d]", host, filepath.Base(command[0]), os.Getpid())
	}
	if c, err = a.open(); err != nil {
		return nil, nil, nil, err
	}
	a.warn(c)
	names = slices.DeleteFunc(names, func(name string) bool {
		within, e := a.within(c, name)
		err = errors.Join(err, e)
		return within
	})
	if err == nil && len(names) == 0 {
		err = replace(command)
	}
	if err != nil {
		_ = c.Close()
	}
	return c, names, command, err
}

func (a *app) run(cmd *cobra.Command, args []string) error {
	c, names, command, err := a.prepare(cmd, args)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // the locks are released, or run out
	leases, err := a.acquireAll(c, names)
	if err != nil {
		return err
	}
	began := time.Now()
	if a.result, err = a.supervise(c, leases, command); err != nil {
		return err
	}
	if a.keeps && !a.result.Expired && !a.result.Status.Signaled() && a.keep(leases[0], a.ttl-time.Since(began)) {
		return nil
	}
	lost := ""
	for _, lease := range leases {
		if err := lease.Release(); errors.Is(err, holdfast.ErrLost) || a.result.Expired && lost == "" {
			lost = lease.Name()
		}
	}
	if lost != "" {
		return a.lost(c, lost)
	}
	return nil
}

// supervise runs a command while the leases are good.
func (a *app) supervise(c *client, leases []*holdfast.Lease, args []string) (supervise.Result, error) {
	grace := a.grace
	if a.kill {
		grace = 0
	}
	var files []*os.File
	var names, tokens, owners []string
	for _, l := range leases {
		files, names = append(files, l.Files()...), append(names, l.Name())
		tokens = append(tokens, strconv.FormatUint(l.Token(), 10))
		owners = append(owners, a.ownerOf(c, l.Name()))
	}
	name := strings.Join(names, " ")
	run, err := supervise.Start(supervise.Command{
		Args: args, Files: files, Grace: grace,
		Env: []string{
			"HOLDFAST_NAME=" + name, "HOLDFAST_TOKEN=" + strings.Join(tokens, " "),
			"HOLDFAST_STORE=" + a.store, "HOLDFAST_PREFIX=" + a.prefix,
			"HOLDFAST_OWNER=" + strings.Join(owners, " "), "HOLDFAST_OUTER=" + strings.Join(outer(), " "),
		},
		Notify: func(event, text string) { a.report(&message{Event: event, Text: text, Name: name}) },
	})
	if err != nil {
		return supervise.Result{}, err // Close releases the locks
	}
	a.running.Store(true)
	defer a.running.Store(false)
	if a.ctx.Err() != nil { // the signal came before the command could get it
		run.Terminate()
	}
	for _, l := range leases {
		defer context.AfterFunc(l.Context(), run.Terminate)() //nolint:gocritic // for all of the run
	}
	ended := make(chan struct{})
	go a.extend(leases, run, ended)
	result := run.Wait()
	close(ended)
	if result.Err != nil {
		return result, result.Err
	}
	return result, nil
}

// extend tells the guard of each renewal.
func (a *app) extend(leases []*holdfast.Lease, run *supervise.Run, ended <-chan struct{}) {
	step := a.ttl / 20
	ticker := time.NewTicker(step)
	defer ticker.Stop()
	for told := time.Now(); ; {
		var first time.Time // of the deadlines
		for _, l := range leases {
			if deadline, ok := l.Deadline(); ok && (first.IsZero() || deadline.Before(first)) {
				first = deadline
			}
		}
		if first.Sub(told) > step {
			told = first
			run.Extend(time.Until(first))
		}
		select {
		case <-ticker.C:
		case <-ended:
			return
		}
	}
}

// keep leaves the lock of a quick job to run out, so that a host whose clock is late does not run the job again. It
// returns false if the lock is to be released: where a lock ends with its process, keep waits first.
func (a *app) keep(lease *holdfast.Lease, rest time.Duration) bool {
	if rest <= 0 || a.ctx.Err() != nil {
		return false
	}
	if _, err := lease.Detach(a.ctx); !errors.Is(err, holdfast.ErrUnsupported) {
		return err == nil // Close leaves it
	}
	if terminal(os.Stderr) {
		a.say(&message{Event: "kept", Text: fmt.Sprintf("%s stays taken for %s more", printable(lease.Name()), short(rest))})
	}
	select {
	case <-time.After(rest):
	case <-lease.Context().Done():
	case <-a.ctx.Done():
	}
	return false
}

func (a *app) lost(c *client, name string) *message {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	now := "the store does not answer"
	if r, err := c.Inspect(ctx, name); err == nil {
		now = state(&r)
	}
	return &message{Exit: 77, Event: "lost", Name: name, Text: "the lock was lost while the command ran: " + now}
}

// outer gives the owners of the runs around this one.
func outer() []string {
	return strings.Fields(os.Getenv("HOLDFAST_OUTER") + " " + os.Getenv("HOLDFAST_OWNER"))
}

// within tells whether a run around this one holds the name, so that it would wait for itself.
func (a *app) within(c *client, name string) (bool, error) {
	owners := outer()
	if len(owners) == 0 {
		return false, nil
	}
	r, err := c.Inspect(a.ctx, name)
	if errors.Is(err, holdfast.ErrUnsupported) {
		names := " " + os.Getenv("HOLDFAST_NAME") + " "
		if os.Getenv("HOLDFAST_STORE") == a.store && strings.Contains(names, " "+name+" ") {
			return false, &message{Exit: 64, Event: "usage", Name: name, Text: "the enclosing run has " + printable(name) +
				", and this store does not tell who holds a lock: this one would wait for itself"}
		}
		return false, nil
	} else if err != nil {
		return false, err
	}
	i := slices.IndexFunc(r.Holders, func(p holdfast.Contender) bool {
		return slices.ContainsFunc(owners, func(owner string) bool { return wire.SameOwner(p.Owner, owner) })
	})
	if i < 0 {
		return false, nil
	}
	want := max(a.slots, 1)
	if a.shared {
		want = -1
	}
	if has := r.Holders[i].Limit; has != 1 && has != want {
		return false, &message{Exit: 64, Event: "usage", Name: name, Text: fmt.Sprintf(
			"an enclosing run holds %s (%s), which does not cover this one: it would wait for itself",
			printable(name), mode(has))}
	}
	return true, nil
}

// replace makes this process the command.
func replace(command []string) error {
	path, err := exec.LookPath(command[0])
	if err == nil || errors.Is(err, exec.ErrDot) {
		err = syscall.Exec(path, command, os.Environ())
	}
	if errors.Is(err, syscall.ENOEXEC) { // a script without a first line
		err = syscall.Exec("/bin/sh", append([]string{"sh", path}, command[1:]...), os.Environ())
	}
	return &supervise.Error{Status: 126, Text: command[0] + ": cannot be run: " + err.Error()}
}
