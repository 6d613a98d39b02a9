package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
)

type cronOptions struct {
	runOptions
	oneHost     bool
	holdAtLeast time.Duration
}

func (a *app) cronCommand() *cobra.Command {
	var o cronOptions
	cmd := &cobra.Command{
		Use:   "cron [flags] NAME -- COMMAND [ARG...]",
		Short: "Run a scheduled job on only one of several hosts",
		Long: `Run COMMAND if the lock is free; otherwise skip it and exit 0. Install the same
crontab line on every host.

After a short job, the lock stays taken until --at-least has elapsed, so
that a host with a slow clock does not repeat the job. On stores whose locks end
with their process or session, holdfast keeps running until then.`,
		Example: `  holdfast cron --store redis://locks.internal report -- ./report.sh
  holdfast cron --quiet --at-least 10m invoices -- ./send-invoices
  holdfast cron --one-host sync -- ./sync.sh`,
		ValidArgsFunction: a.completeNames(""),
		RunE:              func(cmd *cobra.Command, args []string) error { return a.cron(cmd, args, &o) },
	}
	o.addFlags(cmd, 0, "skip")
	cmd.Flags().BoolVar(&o.oneHost, "one-host", false, "only this host schedules the job; allows file locks")
	cmd.Flags().DurationVar(&o.holdAtLeast, "at-least", 0,
		"minimum time to keep the lock (default: the TTL, or 0 with --one-host)")
	return cmd
}

func (a *app) cron(cmd *cobra.Command, args []string, o *cronOptions) error {
	var storeErr error
	if !o.oneHost && isFileStore(a.store) {
		storeErr = errors.New("file locks do not exclude other hosts; use a shared --store, " +
			"or pass --one-host if only this host schedules the job")
	}
	c, err := a.prepareJob(cmd, &o.jobOptions, o.parse(cmd, args), storeErr)
	if err != nil {
		return err
	}
	defer c.disconnect()
	if !cmd.Flags().Changed("at-least") && !o.oneHost {
		o.holdAtLeast = c.TTL()
	}
	if err := checkReleaseDelay(c, "at-least", o.holdAtLeast); err != nil {
		return err
	}

	leases, err := c.acquire(o.names...)
	if err != nil {
		return a.applyOnBusy(&o.runOptions, err)
	}
	releaseAt := time.Now().Add(o.holdAtLeast)
	if err := a.runJob(&o.jobOptions, leases.All); err != nil {
		_ = leases.Release()
		return err
	}
	delay := time.Until(releaseAt)
	interrupted := a.result.Expired || a.result.Status.Signaled() || a.ctx.Err() != nil || !leases.Valid()
	switch {
	case interrupted || delay <= 0:
		return c.release(leases.All, 0)
	case c.Info().Detach:
		return c.release(leases.All, delay)
	}
	a.holdFor(leases.All[0], delay)
	return nil
}

// holdFor waits for delay or a signal and then releases the lease. The job has finished, so a loss is not an error.
func (a *app) holdFor(lease *holdfast.Lease, delay time.Duration) {
	if a.interactive() {
		text := fmt.Sprintf("keeping %s for another %s", printable(lease.Name()), formatDuration(delay))
		a.inform(&message{Event: "kept", Name: lease.Name(), Text: text})
	}
	select {
	case <-time.After(delay):
	case <-lease.Context().Done():
	case <-a.ctx.Done():
	}
	_ = lease.Release()
}
