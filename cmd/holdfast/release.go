package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"
)

type releaseOptions struct {
	after time.Duration
}

func (a *app) releaseCommand() *cobra.Command {
	var o releaseOptions
	cmd := &cobra.Command{
		Use:   "release [flags] [HANDLE]",
		Short: "Release a lock by its handle",
		Long: `Release the lock, or exit 77 if it has been lost. With --after, the command
returns and invalidates the handle immediately, but the lock stays taken for the
given time. HANDLE defaults to $HOLDFAST_HANDLE.`,
		Example: `  holdfast release "$HOLDFAST_HANDLE"
  holdfast release --after 5m "$HOLDFAST_HANDLE"`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, handle, err := a.connectWithHandle(cmd, args)
			if err != nil {
				return err
			}
			defer c.disconnect()
			// A signal does not interrupt the release, which would leave the lock taken.
			return explainHandleError(c.ReleaseHandle(context.Background(), handle, o.after))
		},
	}
	cmd.Flags().DurationVar(&o.after, "after", 0, "keep the lock taken for this long")
	return cmd
}
