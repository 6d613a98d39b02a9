package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
)

func (a *app) schemaCommand() *cobra.Command {
	return &cobra.Command{
		Use: "schema", Short: "Print the tables that a database needs, for those who make them by hand",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			schema := ""
			switch {
			case strings.HasPrefix(a.store, "mysql"):
				schema = mysqllock.Schema + once.MySQLSchema
			case strings.HasPrefix(a.store, "postgres"):
				schema = pglock.Schema + once.PostgresSchema
			default:
				a.problem("only mysql:// and postgres:// have tables")
			}
			if err := a.check(cmd); err != nil {
				return err
			}
			fmt.Fprintln(a.out, strings.TrimSpace(schema))
			return nil
		},
	}
}
