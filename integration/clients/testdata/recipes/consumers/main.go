// This is the program around the Go recipe in docs/guides/consumers.md. See ../../../consumers_test.go.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/holdfast-go/holdfast/store/pglock"
)

type services struct{}

func call(service string) error {
	response, err := http.Get(os.Getenv("SERVICES_URL") + "/" + service)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}

func (services) CreateShipment(ctx context.Context, tx *sql.Tx, event Event) error {
	if _, err := tx.ExecContext(ctx, "INSERT INTO shipments VALUES ($1)", event.ID); err != nil {
		return err
	}
	return call("shipping")
}

func (services) SendEmail(_ context.Context, _ Event, key string) error {
	return call("email?key=" + key)
}

func handle(ctx context.Context, kind string, event Event) error {
	if kind == "shipping" {
		db, err := sql.Open("pgx", "")
		if err != nil {
			return err
		}
		return handleShipping(ctx, db, services{}, event)
	}
	locks, err := pglock.Open(ctx, os.Getenv("HOLDFAST_STORE"), nil)
	if err != nil {
		return err
	}
	defer locks.Close()
	return handleEmail(ctx, locks, services{}, event)
}

func main() {
	if err := handle(context.Background(), os.Args[1], Event{ID: os.Args[2]}); err != nil {
		log.Fatal(err)
	}
	fmt.Println("acknowledged")
}
