//go:build unix

package main

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/testserver"
	"github.com/holdfast-go/holdfast/store/memlock"
)

type failingRenewals struct{ driver.Store }

func (failingRenewals) Renew(_ context.Context, holds []*driver.Hold) []error {
	return slices.Repeat([]error{errors.Join(driver.ErrUnavailable, errors.New("disk full"))}, len(holds))
}

func TestLossShowsStoreError(t *testing.T) {
	e := serveStore(t, failingRenewals{memlock.New()}, nil)
	e.start("run", "--quiet", "--ttl", "6s", "L", "--", "sleep", "1000").wantExit(77, "lost lock L", "disk full")
}

func TestStartDuringOutage(t *testing.T) {
	e := newDaemonEnv(t)
	relay, err := testserver.NewRelay("127.0.0.1:1")
	noError(t, err)
	defer relay.Close()
	daemonAddr := strings.TrimPrefix(e.store, "holdfast://")
	e.store = "holdfast://" + relay.Addr()

	waiters := []*process{e.start("run", "L", "--", "true"), e.start("acquire", "--wait", "1h", "M")}
	e.start("run", "--wait", "1s", "L", "--", "true").wantExit(69, relay.Addr())
	for _, p := range waiters {
		p.waitForOutput("retrying")
	}
	relay.SetTarget(daemonAddr)
	for _, p := range waiters {
		p.wantExit(0)
	}
}

func TestBlockedStderr(t *testing.T) {
	e := newFileEnv(t)
	path := filepath.Join(e.dir, "full")
	noError(t, syscall.Mkfifo(path, 0o600))
	fd, err := syscall.Open(path, syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	noError(t, err)
	defer syscall.Close(fd)
	for err == nil {
		_, err = syscall.Write(fd, make([]byte, 4096))
	}
	// The unreachable fallback store causes a message before the command starts.
	e.launch("sh", "-c", "exec holdfast run --fallback redis://127.0.0.1:1 L -- echo ran 2>full").wantExit(0, "ran")
}
