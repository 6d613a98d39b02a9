package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/supervise"
	"github.com/holdfast-go/holdfast/once"
)

func (a *app) onceCommand() *cobra.Command {
	runner := &once.Runner{}
	forget := false
	cmd := &cobra.Command{
		Use:   "once [FLAGS] KEY -- COMMAND [ARG...]",
		Short: "Run a command once per key and replay its output",
		Long: `Run COMMAND unless it has already completed for KEY. Later and concurrent calls
receive its output and exit status, even if it failed. A run that is interrupted
by a signal, a crash or the loss of its lock is repeated by the next call.

Results are kept in the lock store: Redis, etcd, MySQL, PostgreSQL or files.`,
		Example: `  holdfast once "report/$(date +%F)" -- ./send-report
  holdfast once --at-most-once --retention 720h payout/42 -- ./pay 42
  holdfast once --forget payout/42`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if forget {
				return a.forget(cmd, args, runner)
			}
			return a.once(cmd, args, runner)
		},
		DisableFlagsInUseLine: true,
	}
	set, lockFlags := cmd.Flags(), pflag.NewFlagSet("", pflag.ContinueOnError)
	a.lockFlags(lockFlags, "forever")
	for _, name := range []string{"wait", "ttl", "label"} {
		set.AddFlag(lockFlags.Lookup(name))
	}
	a.commandFlags(set)
	a.flag(set, "retention", "duration", "24h", "how long to store the result", duration(&runner.Retention))
	set.BoolVar(&runner.AtMostOnce, "at-most-once", false, "never repeat an interrupted run; exit with status 78 instead")
	set.BoolVar(&forget, "forget", false, "erase the record of KEY so that it can run again")
	return cmd
}

// A commandResult is the stored outcome of a command.
type commandResult struct {
	Status    int    `json:"status"`
	Stdout    []byte `json:"stdout"`
	Stderr    []byte `json:"stderr"`
	Truncated bool   `json:"truncated,omitempty"`
}

// outputLimit returns how many bytes of each output stream can be stored.
func outputLimit(runner *once.Runner) int {
	const maxOutput, jsonOverhead = 3_000_000, 100
	perStream := (runner.MaxResultSize() - jsonOverhead) / 2
	return min(maxOutput, perStream/4*3) // JSON encodes bytes in base64
}

var errSignaled = errors.New("command was interrupted by a signal")

// once runs a command or replays its stored result.
func (a *app) once(cmd *cobra.Command, args []string, runner *once.Runner) error {
	// prepare expects a lock name rather than a key.
	if cmd.ArgsLenAtDash() == 1 && args[0] != "" {
		args = slices.Concat([]string{once.LockPrefix + args[0]}, args[1:])
	}
	c, names, command, err := a.prepare(cmd, args)
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // an unreleased lock expires
	key := strings.TrimPrefix(names[0], once.LockPrefix)
	name := once.LockPrefix + key
	if err := a.bindRunner(c, runner); err != nil {
		return err
	}

	// A signal cancels ctx, except while the command is running, when the command handles it.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stopCanceling := context.AfterFunc(a.ctx, cancel)
	var progress sync.WaitGroup
	waitCtx, stopProgress := context.WithCancel(ctx)
	if !a.quiet && a.wait != 0 {
		progress.Go(func() { a.tellWait(waitCtx, c, name) })
	}
	ran := false
	var outputErr error
	result, err := once.Do(ctx, runner, key, func(ctx context.Context) (result commandResult, err error) {
		stopProgress()
		progress.Wait()
		if ran = stopCanceling(); !ran {
			return result, once.ErrNoEffect
		}
		defer context.AfterFunc(a.ctx, cancel)
		result, outputErr, err = a.runCaptured(c, holdfast.FromContext(ctx), command, outputLimit(runner))
		return result, err
	}, a.request()...)
	stopProgress()
	progress.Wait()

	switch {
	case errors.Is(err, errSignaled):
		return nil // a.result has the exit status
	case a.ctx.Err() != nil && !ran:
		return context.Cause(a.ctx)
	case errors.Is(err, once.ErrInterrupted):
		return &message{Exit: 78, Event: "interrupted", Name: name, Text: fmt.Sprintf(
			"%v; to run it again: holdfast once --forget %s", err, printable(key))}
	case errors.Is(err, holdfast.ErrHeld):
		return a.busy(c, name, err)
	case err != nil:
		return err
	case outputErr != nil:
		return &message{Exit: 74, Event: "output", Text: outputErr.Error() + "; repeat the call to get the stored output"}
	case !ran:
		a.replay(result)
	}
	return nil
}

// runCaptured runs a command and captures up to limit bytes of each output stream. outputErr reports a failure to
// forward the output, which does not affect the result.
func (a *app) runCaptured(
	c *client, lease *holdfast.Lease, command []string, limit int,
) (result commandResult, outputErr, err error) {
	stdout, err := captureOutput(syscall.Stdout, limit)
	if err != nil {
		return result, nil, errors.Join(err, once.ErrNoEffect)
	}
	stderr, err := captureOutput(syscall.Stderr, limit)
	if err != nil {
		return result, stdout.stop(), errors.Join(err, once.ErrNoEffect)
	}
	a.result, err = a.supervise(c, []*holdfast.Lease{lease}, command)
	// Decide now: the command has finished, whatever happens while a slow reader drains its output.
	lost, signaled := a.result.Expired || lease.Context().Err() != nil, a.ctx.Err() != nil || a.result.Status.Signaled()
	outputErr = errors.Join(stdout.stop(), stderr.stop())
	switch {
	case err != nil: // the command could not be started
		err = errors.Join(err, once.ErrNoEffect)
	case lost:
		err = a.lost(c, lease.Name())
	case signaled:
		err = errSignaled
	}
	return commandResult{a.result.Code(), stdout.data, stderr.data, stdout.truncated || stderr.truncated}, outputErr, err
}

func (a *app) replay(result commandResult) {
	if terminal(os.Stderr) {
		a.say(&message{Event: "replayed", Text: "the command has already run; replaying its output"})
	}
	_, _ = a.out.Write(result.Stdout)
	_ = a.out.Flush() // main reports write errors
	_, _ = os.Stderr.Write(result.Stderr)
	if result.Truncated {
		a.report(&message{Event: "truncated", Text: "the stored output is truncated"})
	}
	a.result = supervise.Result{Status: syscall.WaitStatus(result.Status << 8)}
}

func (a *app) forget(cmd *cobra.Command, args []string, runner *once.Runner) error {
	if len(args) != 1 || args[0] == "" {
		a.problem("once --forget takes one KEY")
		args = []string{""}
	}
	key := args[0]
	if err := a.check(cmd, key); err != nil {
		return err
	}
	c, err := a.open()
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // no lock is held
	if err := a.bindRunner(c, runner); err != nil {
		return err
	}
	run, err := runner.Forget(a.ctx, key)
	if err != nil || run.Done {
		return err
	}
	if run.Key == "" {
		return &message{Exit: 1, Event: "unknown", Name: key, Text: "no run is recorded for key " + printable(key)}
	}
	if lock, err := c.Inspect(a.ctx, once.LockPrefix+key); err == nil && len(lock.Holders) > 0 {
		text := printable(key) + " is still running; its result will not be stored"
		a.say(&message{Event: "running", Name: lock.Name, Text: text})
	}
	return nil
}

// bindRunner makes runner keep both its locks and its results in c's store.
func (a *app) bindRunner(c *client, runner *once.Runner) (err error) {
	runner.Locks = c.Client
	runner.Results, err = once.ResultsOf(a.ctx, c.asks.Store)
	return err
}
