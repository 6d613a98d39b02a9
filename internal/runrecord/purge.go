package runrecord

import (
	"context"
	"iter"

	"github.com/holdfast-go/holdfast/driver"
)

// Purged counts what [Purge] did. Package once documents the fields.
type Purged struct {
	Deleted int
	Bytes   int64
	Running int
}

// Purge deletes the named records, including tombstones and corrupt ones, and writes nothing, so it works on a full
// store. It keeps an unfinished record if isHeld reports that its lock is held, because that run must be able to record
// its end. It also keeps a record that changes meanwhile. After an error, the counts cover the work done until then.
func Purge(
	ctx context.Context, store driver.ResultStore, names iter.Seq2[string, error],
	isHeld func(name string) (bool, error),
) (Purged, error) {
	var purged Purged
	for name, err := range names {
		if err != nil {
			return purged, err
		}
		value, err := load(ctx, store, name)
		if err != nil {
			return purged, err
		}
		if value == "" {
			continue
		}
		if r, _ := Parse(value); r.RunID != "" && !r.Done {
			held, err := isHeld(name)
			if err != nil {
				return purged, err
			}
			if held {
				purged.Running++
				continue
			}
		}
		deleted, err := remove(ctx, store, name, value)
		if err != nil {
			return purged, err
		}
		if deleted {
			purged.Deleted++
			purged.Bytes += int64(len(value))
		}
	}
	return purged, nil
}

// Erases reports whether replacing old with value discards a run, as opposed to being a step of one.
func Erases(old, value string) bool {
	before, _ := Parse(old)
	after, _ := Parse(value)
	return before.Done || after.Forgotten
}
