package main

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast/store/anystore"
)

func buildVersion() string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return "unreleased"
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version and the supported stores",
		Long:    "Print the Holdfast version, the Go version and the supported URL schemes.",
		Example: "  holdfast version --json",
		Args:    cobra.NoArgs,
		Run: func(*cobra.Command, []string) {
			version, schemes := buildVersion(), anystore.Schemes()
			if a.json {
				printJSON(a.out, map[string]any{"version": version, "go": runtime.Version(), "stores": schemes})
				return
			}
			fmt.Fprintf(a.out, "holdfast %s, %s\nstores: %s\n", version, runtime.Version(), strings.Join(schemes, ", "))
		},
	}
}
