//go:build linux && integration

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/store/anystore"
)

// A featureBed is what an interface can connect to.
type featureBed struct {
	*server

	site                 *featureSite
	relay                *testserver.Relay // nil on loopback
	storeURL, daemonAddr string
	cli                  string           // the path of the program
	others               *holdfast.Client // holds the locks that a task finds taken
}

// start builds the programs, and starts the store and a daemon.
func (b *featureBed) start(ctx context.Context, site *featureSite) error {
	b.site = site
	root, err := testserver.CheckoutRoot()
	if err != nil {
		return err
	}
	dir := filepath.Join(root, "build", "bench", featuresSection)
	b.cli = filepath.Join(dir, "holdfast")
	daemonPath := filepath.Join(dir, "holdfastd")
	if !installed[dir] {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		if err := testserver.BuildCLI(b.cli); err != nil {
			return err
		}
		if err := testserver.BuildDaemon(daemonPath); err != nil {
			return err
		}
		installed[dir] = true
	}
	if err := site.store.start(b.server); err != nil {
		return err
	}
	if b.others, err = b.newClient(ctx, fmt.Sprintf(site.urlFormat, b.addrs[0])); err != nil {
		return err
	}
	if site.roundTrip > 0 {
		if b.relay, err = b.addRelay(site.roundTrip); err != nil {
			return err
		}
	}
	b.storeURL = fmt.Sprintf(site.urlFormat, b.addrs[0])
	storeFlags := func(string) []string { return []string{"--store", b.storeURL} }
	if err := runDaemon(b.server, daemonPath, storeFlags); err != nil {
		return err
	}
	b.daemonAddr = b.addrs[1]
	return nil
}

// newClient returns a client with its own connections to the store at url.
func (b *featureBed) newClient(ctx context.Context, url string) (*holdfast.Client, error) {
	s, err := anystore.OpenStore(ctx, url, ttl)
	if err != nil {
		return nil, err
	}
	b.cleanups = append(b.cleanups, func() { _ = s.Close() })
	client, err := holdfast.New(s, nil)
	if err != nil {
		return nil, err
	}
	b.cleanups = append(b.cleanups, func() { _ = client.Close() })
	return client, nil
}

// holdOthers takes the locks that the task lists or shares. It returns those that it has taken, even if it fails.
func (b *featureBed) holdOthers(ctx context.Context, t *featureTask) ([]*holdfast.Lease, error) {
	var names []string
	mode := holdfast.Limit(1)
	switch t.feature {
	case "list":
		names = t.names()
	case "shared":
		names, mode = slices.Repeat([]string{t.name}, t.size), holdfast.Shared()
	case "semaphore":
		names, mode = slices.Repeat([]string{t.name}, t.size), holdfast.Limit(t.size+1)
	}
	var leases []*holdfast.Lease
	for _, name := range names {
		lease, err := b.others.Acquire(ctx, name, mode)
		if err != nil {
			return leases, err
		}
		leases = append(leases, lease)
	}
	return leases, nil
}

// featureApp returns the opener of an application in the directory apps.
func featureApp(dir string, needsDaemon bool, command ...string) opener {
	return func(ctx context.Context, b *featureBed) (featureTimer, error) {
		installDir, err := (&language{dir: dir}).install()
		if err != nil {
			return nil, err
		}
		url := b.storeURL
		if needsDaemon {
			url = "holdfast://" + b.daemonAddr
		}
		a, err := runApp(ctx, installDir, slices.Concat(command, []string{url}))
		if err != nil {
			return nil, err
		}
		b.cleanups = append(b.cleanups, a.stop)
		return func(t *featureTask, d time.Duration) (millis float64, err error) {
			hung := time.AfterFunc(d+time.Minute, func() { _ = a.cmd.Process.Kill() })
			defer hung.Stop()
			if _, err := fmt.Fprintln(a.input, d.Milliseconds(), t.feature, t.size, t.name, t.text); err != nil {
				return 0, a.explain(err)
			}
			if _, err := fmt.Fscanln(a.output, &millis); err != nil {
				return 0, a.explain(err)
			}
			return millis, nil
		}, nil
	}
}
