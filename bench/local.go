package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/gofrs/flock"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/store/filelock"
	"github.com/holdfast-go/holdfast/store/memlock"
)

var memory = store{
	name:  "Memory",
	start: func() (server, error) { return server{stop: func() {}}, nil },
	open: func(_ context.Context, _ string, o *holdfast.Options) (*holdfast.Client, error) {
		return holdfast.New(memlock.New(), o)
	},
	baseline: locker{"one channel per lock", "", func(string) (cycle, error) {
		var names sync.Map
		return func(name string) error {
			lock, ok := names.Load(name)
			if !ok {
				lock, _ = names.LoadOrStore(name, make(chan struct{}, 1))
			}
			c, _ := lock.(chan struct{})
			c <- struct{}{}
			<-c
			return nil
		}, nil
	}},
	workloads:      []int{uncontended, distinctLocks, oneProcess},
	measureRenewal: true,
}

var file = store{
	name: "Files",
	start: func() (server, error) {
		dir, err := testserver.TempDir("bench")
		return server{addr: dir, stop: func() { _ = os.RemoveAll(dir) }}, err
	},
	open: func(ctx context.Context, dir string, o *holdfast.Options) (*holdfast.Client, error) {
		return filelock.Open(ctx, "file://"+dir+"/holdfast", o)
	},
	peers: []locker{{"gofrs/flock", "github.com/gofrs/flock", func(dir string) (cycle, error) {
		return func(name string) error {
			lock := flock.New(filepath.Join(dir, filepath.Base(name)))
			if err := lock.Lock(); err != nil {
				return err
			}
			return lock.Unlock()
		}, nil
	}}},
	baseline: locker{"open, flock, close", "", func(dir string) (cycle, error) {
		return func(name string) error {
			path := filepath.Join(dir, filepath.Base(name))
			fd, err := syscall.Open(path, syscall.O_RDWR|syscall.O_CREAT|syscall.O_CLOEXEC, 0o600)
			if err != nil {
				return err
			}
			return errors.Join(syscall.Flock(fd, syscall.LOCK_EX), syscall.Close(fd))
		}, nil
	}},
	speedupTargets:  [5]float64{1.2, 1.3, 0, 0, 1.5},
	overheadTargets: []float64{1.4},
	measureRenewal:  true,
}
