package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast/internal/format"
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
fencing tokens and transaction locks, and that grant their use to the user in the
store's URL. For Kubernetes it prints a Role, for S3 an IAM policy, and for MongoDB
a mongosh script that creates the indexes. The store is not contacted, so the URL
needs no password. The output is safe to apply repeatedly.

On PostgreSQL, schema=NAME in the URL creates the tables in that schema, even if
the database has a store in another. The locks of two stores are independent.`,
		Example: `  holdfast schema --store postgres://locker@db/shop | psql shop
  holdfast schema --store mysql://locker@db/shop | mysql shop
  holdfast schema --store mongodb:// > holdfast.js && mongosh shop holdfast.js
  holdfast schema --store kubernetes:// | kubectl apply -n shop -f -
  holdfast schema --store s3://my-bucket/holdfast > policy.json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := a.checkStoreSetting(); err != nil {
				return err
			}
			var schema string
			var err error
			scheme := format.StoreScheme(a.store)
			switch {
			case strings.HasPrefix(scheme, "mysql"), strings.HasPrefix(scheme, "mariadb"):
				schema = mysqllock.Script(a.store)
			case strings.HasPrefix(scheme, "postgres"):
				schema, err = pglock.Script(a.store)
			case scheme == "mongodb":
				schema = mongolock.Schema()
			case scheme == "kubernetes":
				schema = kubelock.Role
			case scheme == "s3":
				schema, err = s3lock.Policy(a.store)
			default:
				return errors.New("only mysql://, postgres://, mongodb://, kubernetes:// and s3:// have a schema; " +
					"select one with --store")
			}
			if err != nil {
				return err
			}
			if err := a.validate(cmd); err != nil {
				return err
			}
			fmt.Fprintln(a.out, strings.TrimSpace(schema))
			return nil
		},
	}
}
