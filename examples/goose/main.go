// Goose applies database migrations with goose. If several copies start together, one migrates while the others wait.
//
//	go run ./examples/goose postgres://localhost/scratch
package main

import (
	"context"
	"database/sql"
	"embed"
	"io/fs"
	"log"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/pressly/goose/v3"

	"github.com/holdfast-go/holdfast/store/pglock"
)

//go:embed migrations
var files embed.FS

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: goose POSTGRES_URL")
	}
	applied, err := migrate(context.Background(), os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("applied %d migrations", applied)
}

func migrate(ctx context.Context, url string) (applied int, err error) {
	locks, err := pglock.Open(ctx, url, nil)
	if err != nil {
		return 0, err
	}
	defer func() { _ = locks.Close() }()
	db, err := sql.Open("pgx", url)
	if err != nil {
		return 0, err
	}
	defer func() { _ = db.Close() }()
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
