package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast/fence"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/sqlrow"
	"github.com/holdfast-go/holdfast/store/anystore"
	"github.com/holdfast-go/holdfast/store/kubelock"
	"github.com/holdfast-go/holdfast/store/mongolock"
	"github.com/holdfast-go/holdfast/store/mysqllock"
	"github.com/holdfast-go/holdfast/store/pglock"
	"github.com/holdfast-go/holdfast/store/s3lock"
)

func (a *app) schemaCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print the tables, indexes or permissions that a store needs",
		Long: `Print the statements that create the tables for locks, idempotency records,
fencing tokens and transaction locks, or the required permissions: a Role for
Kubernetes, and an IAM policy for S3. The store is not contacted, and except for
S3 only the scheme of its URL is used. For MongoDB, it prints a mongosh script
that creates the indexes. The output is safe to apply repeatedly.`,
		Example: `  holdfast schema --store postgres:// | psql shop
  holdfast schema --store mysql:// | mysql shop
  holdfast schema --store mongodb:// > holdfast.js && mongosh shop holdfast.js
  holdfast schema --store kubernetes:// | kubectl apply -n shop -f -
  holdfast schema --store s3://my-bucket/holdfast > policy.json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var schema string
			scheme := anystore.Scheme(a.store)
			switch {
			case strings.HasPrefix(scheme, "mysql"), strings.HasPrefix(scheme, "mariadb"):
				schema = mysqllock.Schema + once.MySQLSchema + fence.MySQLSchema + sqlrow.MySQLSchema
			case strings.HasPrefix(scheme, "postgres"):
				schema = pglock.Schema + once.PostgresSchema + fence.PostgresSchema
			case scheme == "mongodb":
				schema = mongolock.Schema()
			case scheme == "kubernetes":
				schema = kubelock.Role
			case scheme == "s3":
				policy, err := s3lock.Policy(a.store)
				if err != nil {
					return err
				}
				schema = policy
			default:
				return errors.New("only mysql://, postgres://, mongodb://, kubernetes:// and s3:// have a schema; " +
					"select one with --store")
			}
			if err := a.validate(cmd); err != nil {
				return err
			}
			fmt.Fprintln(a.out, strings.TrimSpace(schema))
			return nil
		},
	}
}
