//go:build linux && integration

package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	mathrand "math/rand/v2"
	"runtime/pprof"
	"strings"
	"time"
)

// featuresSection begins the name of each section that measures features. In those sections, an interface takes the
// place of the store, a feature that of the library, and the multiple of the feature's usual size that of the number of
// clients.
const featuresSection = "features"

var featureScales = []int{1, 10}

// A featureSite is the store behind the interfaces of one section.
type featureSite struct {
	store     *store
	urlFormat string
	roundTrip time.Duration // 0 on loopback
}

func featureSection(name string, site *featureSite) *section {
	return &section{name: name, features: site, clients: featureScales, stores: interfaces}
}

// A feature is an operation that every interface is timed on. apps/README.md defines each one.
type feature struct {
	name, title string
	size        int // the usual one
	unit        string
	least       int // the round trips that it needs; see the page
}

// The listing is first, because Redis has to walk the records that the others leave.
var features = []feature{
	{"list", "Listing", 100, "locks", 1},
	{"lock", "Exclusive lock", 90, "bytes of name", 2},
	{"shared", "Shared lock", 10, "other holders", 2},
	{"semaphore", "Semaphore", 10, "other holders", 2},
	{"set", "Set of locks", 10, "names", 3},
	{"once", "First run of `once`", 5000, "bytes of result", 4},
	{"replay", "Replay", 5000, "bytes of result", 1},
	{"job", "Job", 90, "bytes of name", 3},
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
	newInterface("http", "HTTP API", openHTTPFeatures, 0),
	newInterface("python", "Python", featureApp("python", false, "venv/bin/python", "features.py"), 0),
	newInterface("node", "Node.js", featureApp("node", false, "node", "features.mjs"), time.Second/4),
	newInterface("java", "Java", featureApp("java", false, "java", "-cp", ".:lib/*", "Features"), time.Second),
	newInterface("php", "PHP", featureApp("php", true, "php", "features.php"), 0),
}

// newInterface returns an interface with every feature. warmUp is the time that its compiler needs for each cell, if
// any.
func newInterface(name, title string, open opener, warmUp time.Duration) *store {
	s := &store{name: name, title: title, openFeatures: open, featureWarmUp: warmUp}
	for _, f := range features {
		s.libraries = append(s.libraries, &library{name: f.name})
	}
	return s
}

// measureFeatures takes the samples of one interface, on servers of its own.
func (r *runner) measureFeatures(ctx context.Context, g group, cells []*cell) error {
	b := &featureBed{server: &server{}}
	defer b.close()
	if err := b.start(ctx, g.section.features); err != nil {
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
	if b.relay == nil || c.Clients != featureScales[0] {
		return nil
	}
	c.Samples[0]["round_trips"], err = b.countRoundTrips(timer, t, c.median("time_ms"))
	return err
}

// countRoundTrips returns how many round trips to the store the task waits for, one after another. It moves the store
// farther away, and divides the time that the task loses by the time that a round trip loses.
func (b *featureBed) countRoundTrips(timer featureTimer, t *featureTask, usualMillis float64) (float64, error) {
	const extra = 20 * time.Millisecond
	b.relay.SetLatency((b.site.roundTrip + extra) / 2)
	defer b.relay.SetLatency(b.site.roundTrip / 2)
	slowMillis, err := timer(t, 10*extra)
	return math.Round((slowMillis - usualMillis) / millis(extra)), err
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
