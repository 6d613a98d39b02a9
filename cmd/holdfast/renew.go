package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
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
		RunE: func(cmd *cobra.Command, args []string) error {
			lock, err := a.renew(cmd, args, &o)
			if err != nil {
				return err
			}
			return a.printDetached(lock)
		},
	}
	cmd.Flags().DurationVar(&o.ttl, "ttl", 0, "keep the lock for this long from now (default: the handle's TTL)")
	return cmd
}

func (a *app) renew(cmd *cobra.Command, args []string, o *renewOptions) (*detachedLock, error) {
	c, handle, err := a.connectWithHandle(cmd, args)
	if err != nil {
		return nil, err
	}
	var opts []holdfast.AcquireOption
	if o.ttl != 0 {
		opts = append(opts, holdfast.TTL(o.ttl))
	}
	lease, err := c.Adopt(a.ctx, handle, opts...)
	if err != nil {
		c.disconnect()
		return nil, explainHandleError(err)
	}
	lock, err := detach(lease)
	if err != nil {
		// The script still relies on the lock, so the lease must not be released. Exit without closing the client,
		// which would wait for that release.
		return nil, explainHandleError(err)
	}
	c.disconnect()
	return lock, nil
}
