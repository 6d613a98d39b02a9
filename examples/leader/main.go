// Leader demonstrates leader election. Start it in several terminals: one process leads, and another takes over when
// you stop it. It uses the file store so that it needs no server; any other store works the same way.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/filelock"
)

func main() {
	dir := flag.String("dir", filepath.Join(os.TempDir(), "holdfast-leader-example"), "lock directory (absolute)")
	flag.Parse()

	// A deployment sends SIGTERM. A process that it kills releases nothing, and others may have to wait out the TTL.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	fmt.Println("campaigning")
	err := campaign(ctx, *dir, func(token uint64) { fmt.Println("leading with fencing token", token) })
	stop()
	if !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// campaign calls work once a second while this process is the leader, until ctx is done.
func campaign(ctx context.Context, dir string, work func(token uint64)) error {
	locks, err := filelock.Open(ctx, "file://"+dir, nil)
	if err != nil {
		return err
	}
	err = locks.Lead(ctx, "scheduler", func(ctx context.Context) error { return lead(ctx, work) })
	return errors.Join(err, locks.Close())
}

// lead calls work once a second for one term, whose lease is in ctx.
func lead(ctx context.Context, work func(token uint64)) error {
	lease := holdfast.FromContext(ctx)
	for lease.Valid() { // after a suspension, the timer can fire before ctx is canceled
		work(lease.Token())
		select {
		case <-time.After(time.Second):
		case <-ctx.Done(): // leadership was lost, or the program is shutting down
			return ctx.Err()
		}
	}
	return holdfast.ErrLost
}
