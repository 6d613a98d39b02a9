//go:build linux && integration

package main

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"time"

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

// The workloads of the sections on file locks.
const (
	fileContenders = 8
	fileCrowd      = 200
	fileHoldTime   = time.Millisecond
)

var fileLanguages = []*store{
	{
		name: "python", title: "Python", language: pythonThreads,
		libraries: []*library{storeClient, {name: "filelock", app: appLibrary{arg: "filelock"}}},
	},
	{
		name: "node", title: "Node.js",
		language:  &language{dir: nodeJS.dir, command: nodeJS.command, warmUp: 2 * time.Second},
		libraries: []*library{storeClient, {name: "proper-lockfile", app: appLibrary{arg: "proper-lockfile"}}},
	},
}

// measureFileCrowd makes many independent clients wait for one lock, and times their grants once it is released.
func measureFileCrowd(j *job, _ *store, lib *library) (sample, error) {
	locks := make([]lockFunc, 1+j.Clients)
	for i := range locks {
		var err error
		if locks[i], err = lib.open(j.Addrs, j.Clients); err != nil {
			return nil, err
		}
	}
	r := &resource{name: rand.Text()}
	unlock, err := locks[0](r.name)
	if err != nil {
		return nil, err
	}
	results := make(chan error, j.Clients)
	for _, lock := range locks[1:] {
		go func() { results <- r.use(lock) }()
	}
	const arrivalTime = time.Second
	if err := sleep(arrivalTime, results); err != nil {
		return nil, err
	}

	start := time.Now()
	if err := unlock(); err != nil {
		return nil, err
	}
	for range j.Clients {
		if err := <-results; err != nil {
			return nil, err
		}
	}
	return sample{"grant_ms": millis(time.Since(start)) / float64(j.Clients)}, nil
}
