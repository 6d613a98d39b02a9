package filelock_test

import (
	"context"
	"log"
	"os/exec"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/store/filelock"
)

func ExampleOpen() {
	ctx := context.Background()
	locks, err := filelock.Open(ctx, "file:///var/lib/shop/locks", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()

	err = locks.Do(ctx, "backup", func(ctx context.Context) error {
		cmd := exec.CommandContext(ctx, "tar", "czf", "backup.tgz", "data")
		cmd.ExtraFiles = holdfast.FromContext(ctx).Files() // tar keeps the lock even if this process dies
		return cmd.Run()
	})
	if err != nil {
		log.Print(err)
	}
}
