package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/internal/driverkit/callinfo"
	"github.com/holdfast-go/holdfast/internal/format"
	"github.com/holdfast-go/holdfast/internal/wire"
	"github.com/holdfast-go/holdfast/server"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// privateExitTimeout is how long a private daemon may clean up after its application, even if the store hangs.
// The longest task is the record of a short job, whose first write to a SQL store takes up to 30 round trips.
const privateExitTimeout = 5 * time.Second

// A greeting is the one line of JSON that a private daemon prints. It has either a socket or an error.
type greeting struct {
	Socket      string `json:"socket,omitempty"`
	Error       string `json:"error,omitempty"`
	Unavailable bool   `json:"unavailable,omitempty"` // another start may succeed
	Code        string `json:"code,omitempty"`        // as in a problem; it shows that the store is not down
}

// runPrivate serves the client library that started this process, until standard input is closed. Its only setting is
// the store's URL in HOLDFASTD_STORE. See docs/development/decisions/020-private-daemon.md.
func runPrivate(ctx context.Context) error {
	// Supervisors signal every process of a service, and the application needs its locks until it has stopped.
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGPIPE, syscall.SIGQUIT, syscall.SIGTERM)
	// Standard error and systemd's socket are the application's. Warnings reach its logger with the leases.
	slog.SetDefault(slog.New(slog.DiscardHandler))
	_ = os.Unsetenv("NOTIFY_SOCKET")
	// A request passes through several goroutines. With more cores, each step wakes another thread, which costs more
	// than one application's requests gain from running in parallel.
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
		time.AfterFunc(privateExitTimeout, func() { os.Exit(1) })
	}()

	// The write fails only if the application has gone, which also ends ctx.
	greet := func(g greeting) { _ = json.NewEncoder(os.Stdout).Encode(g) }
	srv, err := newPrivateServer(ctx, os.Getenv("HOLDFASTD_STORE"))
	if err != nil {
		unavailable := errors.Is(err, driver.ErrUnavailable)
		greet(greeting{Error: err.Error(), Unavailable: unavailable, Code: wire.ProblemOf(err).Code})
		return nil
	}
	l, err := listenPrivately(ctx)
	if err != nil {
		_ = srv.Close()
		greet(greeting{Error: fmt.Sprintf("%v; set TMPDIR to a writable directory with a short path", err)})
		return nil
	}
	socket := l.Addr().String()
	removeDir := func() { _ = os.RemoveAll(filepath.Dir(socket)) }
	defer removeDir()
	context.AfterFunc(ctx, removeDir) // in case the shutdown times out

	greet(greeting{Socket: socket})
	return (&daemon{server: srv}).serve(ctx, []*listener{l}, nil)
}

// newPrivateServer opens a store whose locks any later daemon can renew. It tries once, because the client retries.
func newPrivateServer(ctx context.Context, url string) (*server.Server, error) {
	const useShared = "run holdfastd as a service, and pass its address"
	if runtime.GOOS == "windows" {
		return nil, errors.New("a store's URL works only on Unix; " + useShared)
	}
	if format.StoreScheme(url) == "memory" {
		return nil, errors.New("on memory://, each process would grant every lock; in tests, use FakeClient")
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	smallest := callinfo.WithOpenOptions(ctx, callinfo.OpenOptions{SmallestPool: true})
	store, err := anystore.OpenStore(smallest, url, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot open the store: %w; check the address and credentials in its URL", err)
	}
	info := store.Info()
	if !info.Detach && !info.ConnectionBound { // the server refuses the latter, for which a service is no remedy
		_ = store.Close()
		return nil, fmt.Errorf("locks on %s cannot outlive a private daemon; %s", info.Name, useShared)
	}
	return server.NewPrivate(store)
}

// listenPrivately creates a Unix socket in a new directory that only this user can enter.
func listenPrivately(ctx context.Context) (*listener, error) {
	parent, err := filepath.Abs(os.TempDir()) // the application may change its working directory
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(parent, "holdfast-")
	if err != nil {
		return nil, err
	}
	l, err := listenUnix(ctx, filepath.Join(dir, "socket"), 0o600)
	if err != nil {
		_ = os.Remove(dir)
		return nil, err
	}
	return &listener{Listener: l}, nil
}
