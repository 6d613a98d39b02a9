package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast/server"
)

func newTokenCommand() *cobra.Command {
	var role, prefix string
	cmd := &cobra.Command{
		Use: "token NAME", Short: "Generate an access token", Args: cobra.ExactArgs(1),
		Long: `Generate an access token. The line for the --tokens file is printed to standard output.
The secret is printed to standard error and cannot be recovered later.`,
		Example: `  holdfastd token shop --prefix shop/ >>/etc/holdfast/tokens
  holdfastd token mia --role admin >>/etc/holdfast/tokens`,
		RunE: func(_ *cobra.Command, args []string) error {
			secret, line, err := server.NewAccessToken(args[0], server.Role(role), prefix)
			if err != nil {
				return err
			}
			fmt.Fprintf(os.Stderr, "Secret for %s: %s\n", args[0], secret)
			_, err = fmt.Println(line)
			return err
		},
	}
	cmd.Flags().StringVar(&role, "role", "user", "viewer (inspect locks), user (acquire them) or admin (break them)")
	cmd.Flags().StringVar(&prefix, "prefix", "", "restrict the token to lock names with this prefix")
	return cmd
}
