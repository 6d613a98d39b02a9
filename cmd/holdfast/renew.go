package main

import (
	"time"

	"github.com/spf13/cobra"
)

type renewOptions struct {
	ttl time.Duration // zero keeps the handle's TTL
}

func (a *app) renewCommand() *cobra.Command {
	var o renewOptions
	cmd := &cobra.Command{
		Use:   "renew [flags] [HANDLE]",
		Short: "Verify and extend a lock, and print its updated handle",
		Long: `Extend the lock and print the same assignments as acquire. The new handle records
any --ttl for later renewals. A renewal never shortens a lock. The exit code is
77 if the lock has been lost. HANDLE defaults to $HOLDFAST_HANDLE.`,
		Example: `  holdfast renew "$HOLDFAST_HANDLE" >/dev/null && ./next-step
  eval "$(holdfast renew --ttl 1h "$HOLDFAST_HANDLE")" || exit`,
		SuggestFor: []string{"check", "extend"},
		Args:       cobra.MaximumNArgs(1),
		RunE:       func(cmd *cobra.Command, args []string) error { return a.renew(cmd, args, &o) },
	}
	cmd.Flags().DurationVar(&o.ttl, "ttl", 0, "keep the lock for this long from now (default: the handle's TTL)")
	return cmd
}

func (a *app) renew(cmd *cobra.Command, args []string, o *renewOptions) error {
	c, lockHandle, err := a.connectWithHandle(cmd, args)
	if err != nil {
		return err
	}
	defer c.disconnect()
	renewed, deadline, err := c.RenewHandle(a.ctx, lockHandle, o.ttl)
	if err != nil {
		return explainHandleError(err)
	}
	return a.printDetached(renewed, deadline)
}
