//go:build linux && integration

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"runtime/pprof"
	"slices"
	"strings"
	"time"
)

// In the features section, an interface takes the place of the store, a feature that of the library, and the multiple
// of the feature's usual size that of the number of clients.
const featuresSection = "features"

var featureScales = []int{1, 10}

// A feature is an operation that every interface is timed on. apps/README.md defines each one.
type feature struct {
	name, title string
	size        int // the usual one
	unit        string
}

// The listing is first, because Redis has to walk the records that the others leave.
var features = []feature{
	{"list", "Listing", 100, "locks"},
	{"lock", "Exclusive lock", 90, "bytes of name"},
	{"shared", "Shared lock", 10, "other holders"},
	{"semaphore", "Semaphore", 10, "other holders"},
	{"set", "Set of locks", 100, "names"},
	{"once", "First run of `once`", 5000, "bytes of result"},
	{"replay", "Replay", 5000, "bytes of result"},
	{"job", "Job", 90, "bytes of name"},
}

// A featureTask is the input of one sample.
type featureTask struct {
	feature string
	size    int
	name    string // of the lock, or the beginning of the names
	text    string // the result of an idempotent run
}

// A featureTimer repeats a task for the given time, at least once, and returns the mean time in milliseconds. It fails
// if any repetition has a wrong result.
type featureTimer func(t *featureTask, d time.Duration) (float64, error)

// An opener starts an interface. It adds to the bed's cleanups whatever has to be stopped.
type opener func(context.Context, *featureBed) (featureTimer, error)

var interfaces = []*store{
	newInterface("go", "Go", openGoFeatures, 0),
	newInterface("cli", "CLI", openCLIFeatures, 0),
	newInterface("http", "HTTP API", openHTTPFeatures, 0, "set"),
	newInterface("python", "Python", featureApp("python", false, "venv/bin/python", "features.py"), 0),
	newInterface("node", "Node.js", featureApp("node", false, "node", "features.mjs"), time.Second/4),
	newInterface("java", "Java", featureApp("java", false, "java", "-cp", ".:lib/*", "Features"), time.Second),
	newInterface("php", "PHP", featureApp("php", true, "php", "features.php"), 0),
}

// newInterface returns an interface with every feature but those that it lacks. warmUp is the time that its compiler
// needs for each cell, if any.
func newInterface(name, title string, open opener, warmUp time.Duration, lacks ...string) *store {
	s := &store{name: name, title: title, openFeatures: open, featureWarmUp: warmUp}
	for _, f := range features {
		if !slices.Contains(lacks, f.name) {
			s.libraries = append(s.libraries, &library{name: f.name})
		}
	}
	return s
}

// measureFeatures takes the samples of one interface, on servers of its own.
func (r *runner) measureFeatures(ctx context.Context, g group, cells []*cell) error {
	b := &featureBed{server: &server{}}
	defer b.close()
	if err := b.start(ctx); err != nil {
		return err
	}
	timer, err := g.store.openFeatures(ctx, b)
	if err != nil {
		return err
	}
	for _, f := range features {
		for _, c := range cells {
			if c.Library != f.name {
				continue
			}
			c.Server = b.version
			if err := r.sampleFeature(ctx, b, timer, newFeatureTask(f, c.Clients), g.store.featureWarmUp, c); err != nil {
				c.add(nil, err)
			}
		}
	}
	return nil
}

// sampleFeature warms up an interface with the task, and then adds the samples to c.
func (r *runner) sampleFeature(
	ctx context.Context, b *featureBed, timer featureTimer, t *featureTask, warmUp time.Duration, c *cell,
) error {
	leases, err := b.holdOthers(ctx, t)
	defer func() {
		for _, lease := range leases {
			_ = lease.Release()
		}
	}()
	if err != nil {
		return err
	}
	window := r.opts.Duration / 25
	if _, err := timer(t, window+warmUp); err != nil {
		return err
	}
	if r.opts.profileDir != "" {
		if err := (&job{cellID: c.cellID, ProfileDir: r.opts.profileDir}).startProfile(); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	for range r.opts.repeats {
		millis, err := timer(t, window)
		if err != nil {
			return err
		}
		c.add(sample{"time_ms": millis}, nil)
	}
	return nil
}

// newFeatureTask returns a task with random names and text.
func newFeatureTask(f feature, scale int) *featureTask {
	t := &featureTask{feature: f.name, size: f.size * scale, name: "tenants/" + rand.Text() + "/", text: "-"}
	switch f.name {
	case "lock", "job":
		t.name += randomText(t.size - len(t.name))
	case "once", "replay":
		t.text = randomText(t.size)
	}
	return t
}

// randomText returns n bytes of UTF-8 without white space. Some of its characters need escaping in JSON.
func randomText(n int) string {
	alphabet := []rune(`abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.,:"<é日`)
	var text strings.Builder
	for text.Len() < n-3 {
		text.WriteRune(alphabet[mathrand.IntN(len(alphabet))])
	}
	return text.String() + strings.Repeat("x", n-text.Len())
}

// names returns the locks of a set or a listing.
func (t *featureTask) names() []string {
	names := make([]string, t.size)
	for i := range names {
		names[i] = fmt.Sprint(t.name, i)
	}
	return names
}
