package mysqllock_test

import (
	"context"
	"database/sql"
	"log"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/mysqllock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := mysqllock.Open(ctx, "mysql://locker:secret@db.example.com/locks?ssl-mode=VERIFY_IDENTITY", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "nightly-report", func(context.Context) error {
		log.Print("only one process runs this at a time")
		return nil
	})
	if err != nil {
		log.Print(err)
	}
}

func ExampleNew() {
	db, err := sql.Open("mysql", "shop:secret@tcp(db.example.com)/shop")
	if err != nil {
		log.Fatal(err)
	}
	store, err := mysqllock.New(context.Background(), db)
	if err != nil {
		log.Fatal(err)
	}
	locks, err := holdfast.New(store, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close() // leaves db open
}
