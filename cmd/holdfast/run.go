package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/supervise"
)

type runOptions struct {
	jobOptions
	onBusy string
}

func (o *runOptions) addFlags(cmd *cobra.Command, defaultWait time.Duration, defaultOnBusy string) {
	o.jobOptions.addFlags(cmd)
	o.addWaitFlag(cmd, defaultWait)
	o.addModeFlags(cmd)
	o.addOutageFlags(cmd)
	o.addAtMostFlag(cmd)
	cmd.Flags().StringVar(&o.onBusy, "on-busy", defaultOnBusy, "`action` if the lock stays held: fail, or skip to exit 0")
	o.offersLeave = true
	cmd.Flags().BoolVar(&o.leaveDescendants, "leave-descendants", false,
		"let background processes run on without the lock")
	cmd.MarkFlagsMutuallyExclusive("wait-descendants", "leave-descendants")
}

func (o *runOptions) parse(cmd *cobra.Command, args []string) error {
	var platformErr error
	if o.leaveDescendants && !supervise.CanLeaveDescendants {
		platformErr = errors.New("--leave-descendants does not work on Windows; start the background process " +
			"before holdfast, or as a service")
	}
	return errors.Join(o.parseArgs(cmd, args, ""), checkChoice("on-busy", o.onBusy, "fail", "skip"), platformErr)
}

func (a *app) runCommand() *cobra.Command {
	var o runOptions
	cmd := &cobra.Command{
		Use:   "run [flags] NAME... -- COMMAND [ARG...]",
		Short: "Run a command under one or more locks",
		Long: `Acquire the named locks, run COMMAND, and exit with its status. The locks are
renewed while it runs and released once it and all of its descendants have
exited. If a lock is lost, they are terminated and the exit code is 77.
If COMMAND exits 0, holdfast waits for its background processes, and then
terminates any daemons that it has started. If COMMAND fails, all are terminated.
To change that, set --wait-descendants or --leave-descendants.

COMMAND receives the fencing token in $HOLDFAST_FENCING_TOKEN.`,
		Example: `  holdfast run deploy -- ./deploy.sh
  holdfast run --wait 0 backup -- ./backup.sh
  holdfast run --limit 4 encoders -- ffmpeg -i in.mov out.mp4
  holdfast run account/1 account/2 -- ./transfer 1 2`,
		ValidArgsFunction: a.completeNames(""),
		RunE:              func(cmd *cobra.Command, args []string) error { return a.run(cmd, args, &o) },
	}
	o.addFlags(cmd, forever, "fail")
	cmd.Flags().DurationVar(&o.atLeast, "at-least", 0, "minimum time to keep the lock, even if the command exits sooner")
	return cmd
}

func (a *app) run(cmd *cobra.Command, args []string, o *runOptions) error {
	c, err := a.prepareJob(cmd, &o.jobOptions, o.parse(cmd, args))
	if err != nil {
		return err
	}
	defer c.disconnect()
	return a.runLocked(c, o, func(leases []*holdfast.Lease) error { return a.runJob(&o.jobOptions, leases) })
}

// runLocked acquires the locks, calls run, which behaves like runJob, and releases the locks.
func (a *app) runLocked(c *client, o *runOptions, run func([]*holdfast.Lease) error) error {
	leases, err := c.acquire(o.names...)
	if err != nil {
		return a.applyOnBusy(o, err)
	}
	minimumEnd := time.Now().Add(o.atLeast)
	if err := run(leases.All); err != nil {
		_ = leases.Release()
		return err
	}
	if lease := c.knownLoss(leases.All); lease != nil {
		loss := c.reportLoss(lease)
		err := leases.Release()
		c.unreleased = errors.Is(err, holdfast.ErrUnavailable)
		return loss
	}
	if err := c.release(leases.All); err != nil {
		return err
	}
	if remaining := time.Until(minimumEnd); remaining > 0 && !c.storeKeepsMinimum() {
		a.awaitMinimum(strings.Join(o.names, " "), remaining)
	}
	return nil
}

// awaitMinimum waits for the rest of --at-least or for a signal. It is needed where the store would free the lock
// sooner if this process exited.
func (a *app) awaitMinimum(name string, remaining time.Duration) {
	if a.interactive() && a.ctx.Err() == nil {
		text := fmt.Sprintf("keeping %s for another %s", printable(name), formatDuration(remaining))
		a.inform(&message{Event: "kept", Name: name, Text: text})
	}
	select {
	case <-time.After(remaining):
	case <-a.ctx.Done():
	}
}

// applyOnBusy returns the error from a failed acquire, or nil if --on-busy says to skip the command.
func (a *app) applyOnBusy(o *runOptions, err error) error {
	m, ok := errors.AsType[*message](err)
	if !ok || m.Event != "busy" || o.onBusy != "skip" {
		return err
	}
	a.inform(&message{Event: "skipped", Name: m.Name, Holder: m.Holder, Text: m.Text + "; skipped"})
	return nil
}
