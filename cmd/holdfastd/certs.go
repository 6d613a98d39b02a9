package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast/cmd/holdfastd/internal/embedded"
)

func newCertsCommand() *cobra.Command {
	var peers []string
	var update bool
	cmd := &cobra.Command{
		Use: "certs DIRECTORY --peers HOST,HOST,HOST", Short: "Generate TLS credentials for a cluster",
		Long: `Generate the key and certificate with which cluster members authenticate each other.
They are valid for ten years. Copy the directory to every member and pass it as --peer-certs.
Anyone who has the key controls the cluster, regardless of access tokens.

To use your own certificate authority instead, put ca.crt, tls.crt and tls.key in the directory.`,
		Example: "  holdfastd certs /etc/holdfast/certs --peers 10.0.0.1,10.0.0.2,10.0.0.3",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if update {
				return embedded.UpdateCertificate(args[0], peers)
			}
			if err := embedded.WriteCertificates(args[0], peers); err != nil {
				return err
			}
			_, err := fmt.Printf("Created %s. Copy it to every member and pass it as --peer-certs.\n", args[0])
			return err
		},
	}
	cmd.Flags().StringSliceVar(&peers, "peers", nil, "host names or IP `addresses` of all members")
	cmd.Flags().BoolVar(&update, "update", false, "reissue tls.crt for other hosts, keeping the key and the CA")
	_ = cmd.MarkFlagRequired("peers")
	return cmd
}
