package main

import (
	"fmt"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast/cmd/internal/version"
	"github.com/holdfast-go/holdfast/store/anystore"
)

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version and the supported stores",
		Long:    "Print the Holdfast version, the Go version and the supported URL schemes.",
		Example: "  holdfast version --json",
		Args:    cobra.NoArgs,
		Run: func(*cobra.Command, []string) {
			release, schemes := version.String(), anystore.Schemes()
			if a.json {
				printJSON(a.out, map[string]any{"version": release, "go": runtime.Version(), "stores": schemes})
				return
			}
			fmt.Fprintf(a.out, "holdfast %s, %s\nstores: %s\n", release, runtime.Version(), strings.Join(schemes, ", "))
		},
	}
}
