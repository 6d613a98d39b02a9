//go:build linux && integration

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// A runner starts servers and workers, and collects their results.
type runner struct {
	opts    *options
	machine machine
	results *results
}

// newRunner starts from the saved results if the run is filtered, and otherwise from none.
func newRunner(o *options) (*runner, error) {
	m, err := describeMachine(o.settings)
	if err != nil {
		return nil, err
	}
	r := &runner{opts: o, machine: m, results: &results{Machine: m, Settings: o.settings, Modules: peerModules()}}
	filtered := len(slices.Concat(o.sections, o.stores, o.libraries, o.clients)) > 0
	if !filtered || o.outDir == "" {
		return r, nil
	}
	saved, err := loadResults(o.outDir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return r, nil
	case err != nil:
		return nil, err
	case saved.Settings != o.settings:
		return nil, fmt.Errorf("the saved results used %+v: use the same settings or another -out", saved.Settings)
	}
	r.results = saved
	return r, nil
}

// run measures the groups and saves the results after each. It continues after a failure and returns all errors.
func (r *runner) run(ctx context.Context, groups []group) error {
	fmt.Printf("%+v\n", r.machine)
	start := time.Now()
	var errs []error
	measured := &results{} // without the saved cells, because goals compare figures from one run
	for _, g := range groups {
		fmt.Printf("\n%s on %s (%v elapsed)\n", g.section.name, g.store.name, time.Since(start).Round(time.Second))
		cells := r.measure(ctx, g)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		for _, c := range cells {
			fmt.Printf("  %-20s %4d  %s\n", c.Library, c.Clients, c.summary())
			r.results.put(c)
			measured.put(c)
			if c.Error != "" {
				errs = append(errs, fmt.Errorf("%v: %s", c.cellID, c.Error))
			}
		}
		r.results.noteUpdate(g.section.name, r.machine)
		if r.opts.outDir != "" {
			errs = append(errs, r.results.save(r.opts.outDir))
		}
	}
	fmt.Printf("\nfinished in %v\n", time.Since(start).Round(time.Second))
	writeGoals(os.Stdout, measured)
	return errors.Join(errs...)
}

// measure starts the group's server and samples each cell. Failures are recorded in the cells.
func (r *runner) measure(ctx context.Context, g group) []*cell {
	var cells []*cell
	for _, id := range g.cells {
		cells = append(cells, &cell{cellID: id, Date: r.machine.Date})
	}
	testserver.DataRoot = "/dev/shm"
	if g.section.durable {
		testserver.DataRoot = r.opts.DataDir
	}
	measure := r.measureWorkers
	switch {
	case g.section.apps != nil:
		measure = r.measureApps
	case g.section.features != nil:
		measure = r.measureFeatures
	}
	if err := measure(ctx, g, cells); err != nil {
		for _, c := range cells {
			c.Error = "start server: " + err.Error()
		}
	}
	return cells
}

// measureWorkers takes the samples of a group of Go libraries. It returns an error only if the server does not start.
func (r *runner) measureWorkers(ctx context.Context, g group, cells []*cell) error {
	srv := &server{durable: g.section.durable}
	defer srv.close()
	if err := g.store.start(srv); err != nil {
		return err
	}
	for _, id := range g.cells {
		if g.store.jvm && !g.section.isolated && id.Clients == g.cells[(len(g.cells)-1)/2].Clients {
			r.sample(ctx, srv, &cell{cellID: id}) // a discarded warm-up for each library
		}
	}
	repeats := 1
	if g.section.repeated {
		repeats = r.opts.repeats
	}
	var wg sync.WaitGroup
	for _, c := range slices.Repeat(cells, repeats) {
		wg.Go(func() { r.sample(ctx, srv, c) })
		if !g.section.parallel {
			wg.Wait()
		}
	}
	wg.Wait()
	return nil
}

// sample adds one sample to c, unless c has already failed.
func (r *runner) sample(ctx context.Context, srv *server, c *cell) {
	if c.Error != "" {
		return
	}
	j := &job{
		cellID: c.cellID, settings: r.opts.settings, Addrs: srv.addrs,
		RoundTripMillis: r.machine.RoundTripMillis, ProfileDir: r.opts.profileDir,
	}
	c.Server = srv.version
	c.add(j.spawn(ctx))
}
