// Goose applies database migrations with goose. If several copies start together, one migrates while the others wait.
//
//	go run ./examples/goose postgres://localhost/scratch
package main

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"io/fs"
	"log"
	"net/url"
	"os"
	"os/signal"
	"syscall"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/pglock"
)

//go:embed migrations
var files embed.FS

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: goose POSTGRES_URL")
	}
	// A deployment sends SIGTERM. A process that it kills releases nothing, and others may have to wait out the TTL.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	applied, err := migrate(ctx, os.Args[1])
	stop()
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("applied %d migrations", applied)
}

func migrate(ctx context.Context, databaseURL string) (applied int, err error) {
	db, err := sql.Open("pgx", databaseURL)
	if err != nil {
		return 0, err
	}
	defer func() { _ = db.Close() }()
	locks, err := openLocks(ctx, db, databaseURL)
	if err != nil {
		return 0, err
	}
	defer func() { _ = locks.Close() }()
	migrations, err := fs.Sub(files, "migrations")
	if err != nil {
		return 0, err
	}
	provider, err := goose.NewProvider(goose.DialectPostgres, db, migrations)
	if err != nil {
		return 0, err
	}

	// Unlike goose's locker interfaces, Do can cancel the migration if the lock is lost.
	err = locks.Do(ctx, "migrations", func(ctx context.Context) error {
		results, err := provider.Up(ctx)
		applied = len(results)
		return err
	})
	return applied, err
}

// openLocks keeps the locks in a schema of their own. A migration that drops everything in the application's schema
// would otherwise drop the lock that it runs under.
func openLocks(ctx context.Context, db *sql.DB, databaseURL string) (*holdfast.Client, error) {
	lockURL, err := url.Parse(databaseURL)
	if err != nil {
		return nil, errors.New("the database's URL is invalid") // err would quote the password
	}
	if lockURL.RawQuery != "" {
		lockURL.RawQuery += "&"
	}
	lockURL.RawQuery += "schema=holdfast"

	// This fails if another copy creates the schema at the same moment, so the error matters only if Open fails too.
	_, createErr := db.ExecContext(ctx, "CREATE SCHEMA IF NOT EXISTS holdfast")
	locks, err := pglock.Open(ctx, lockURL.String(), nil)
	if err != nil {
		return nil, errors.Join(createErr, err)
	}
	return locks, nil
}
