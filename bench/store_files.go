//go:build linux && integration

package main

import (
	"os"
	"path/filepath"

	"github.com/gofrs/flock"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// files uses a directory as its address.
var files = store{
	name: "file", title: "Files",
	start: func(srv *server) error {
		dir, err := testserver.TempDir("bench")
		srv.add(dir, func() { _ = os.RemoveAll(dir) })
		return err
	},
	libraries: []*library{holdfastOn("file://%s/holdfast"), {name: "gofrs/flock", open: openFlock}},
}

func openFlock(dirs []string, _ int) (lockFunc, error) {
	return func(name string) (unlockFunc, error) {
		lock := flock.New(filepath.Join(dirs[0], name))
		return lock.Unlock, lock.Lock()
	}, nil
}
