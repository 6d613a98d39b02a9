package main

import "github.com/spf13/cobra"

type checkOptions struct{ renewOptions }

func (a *app) checkCommand() *cobra.Command {
	var o checkOptions
	cmd := &cobra.Command{
		Use:   "check [flags] [HANDLE]",
		Short: "Verify that a handle still holds its lock, and extend it",
		Long: `Extend the lock by its TTL and exit 0, or exit 77 if it has been lost. Unlike
renew, check prints nothing unless --json is set. HANDLE defaults to
$HOLDFAST_HANDLE.`,
		Example: `  holdfast check "$HOLDFAST_HANDLE" && ./next-step`,
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			lock, err := a.renew(cmd, args, &o.renewOptions)
			if err != nil || !a.json {
				return err
			}
			return a.printDetached(lock)
		},
	}
	o.addFlags(cmd)
	return cmd
}
