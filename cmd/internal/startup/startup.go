// Package startup postpones garbage collection while a program starts. Import it for that effect.
//
// The stores' libraries allocate about 5 MB as they are initialized, most of which stays in use. By default that causes
// two collections, which take a quarter of a short command's time.
//
// Go initializes a package before those with later import paths, provided that its own imports are ready. So this one
// must import little.
package startup

import (
	"os"
	"runtime/debug"
	"time"
)

const (
	gcPercent = 300 // also raises the heap size of the first collection from 4 MB to 12 MB
	duration  = 250 * time.Millisecond
)

func init() {
	if os.Getenv("GOGC") == "" {
		usual := debug.SetGCPercent(gcPercent)
		time.AfterFunc(duration, func() { debug.SetGCPercent(usual) })
	}
}
