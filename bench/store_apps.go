//go:build linux && integration

package main

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// A language is a runtime with its application from the directory apps.
type language struct {
	dir     string   // under apps
	command []string // in the directory where the application is installed
	warmUp  time.Duration

	// singleCaller means that every caller needs a process of its own.
	singleCaller bool
}

// An appLibrary is a lock implementation that an application can use.
type appLibrary struct {
	arg          string        // its name in the application
	sharedDaemon bool          // it gets a daemon's URL instead of that of Redis
	retry        time.Duration // between attempts, or zero for its default
	sets         bool          // it can take a set of locks
	waitVariant  bool          // it is measured only under contention
}

// fastRetry is about the mean delay that a [backoff] gives to four contenders.
const fastRetry = 2 * time.Millisecond

var (
	storeClient  = &library{name: holdfastName, app: appLibrary{arg: "holdfast", sets: true}}
	daemonClient = &library{name: holdfastName + " (shared)", app: appLibrary{arg: "holdfast", sharedDaemon: true}}
	phpClient    = &library{name: daemonClient.name, app: appLibrary{arg: "holdfast", sharedDaemon: true, sets: true}}
	redisPy      = &library{name: "redis-py", app: appLibrary{arg: "redis-py"}}
	nodeRedlock  = &library{name: "redlock", app: appLibrary{arg: "redlock", sets: true}}
	symfony      = &library{name: "Symfony", app: appLibrary{arg: "symfony"}}
)

// pollingFast returns the variant of a library that retries after fastRetry.
func pollingFast(l *library) *library {
	app := appLibrary{arg: l.app.arg, retry: fastRetry, waitVariant: true}
	return &library{name: fmt.Sprintf("%s (%v)", l.name, fastRetry), app: app}
}

func hasDefaultWait(l *library) bool { return !l.app.waitVariant }

var (
	nodeJS        = &language{dir: "node", command: []string{"node", "app.mjs"}, warmUp: 4 * time.Second}
	pythonThreads = &language{
		dir: "python", command: []string{"venv/bin/python", "app.py", "threads"}, warmUp: time.Second,
	}
)

// nodeRuns makes an idempotent run under a new key in each cycle.
var nodeRuns = &store{
	name: "node", title: "Node.js", language: nodeJS,
	libraries: []*library{{name: holdfastName, app: appLibrary{arg: "holdfast-once"}}},
}

// The languages take the place of stores in their sections. All of them use Redis.
var languages = []*store{
	{
		name: "python", title: "Python",
		language: pythonThreads,
		libraries: []*library{
			storeClient, redisPy, pollingFast(redisPy),
			{name: "python-redis-lock", app: appLibrary{arg: "python-redis-lock"}},
		},
	},
	{
		name: "asyncio", title: "Python, asyncio",
		language:  &language{dir: "python", command: []string{"venv/bin/python", "app.py", "asyncio"}, warmUp: time.Second},
		libraries: []*library{storeClient, redisPy, pollingFast(redisPy)},
	},
	{
		name: "node", title: "Node.js",
		language:  nodeJS,
		libraries: []*library{storeClient, nodeRedlock, pollingFast(nodeRedlock)},
	},
	{
		name: "java", title: "Java",
		language: &language{dir: "java", command: []string{"java", "-cp", ".:lib/*", "App"}, warmUp: 20 * time.Second},
		libraries: []*library{
			storeClient, daemonClient,
			{name: "Redisson", app: appLibrary{arg: "redisson", sets: true}},
			{name: "Redisson (fair)", app: appLibrary{arg: "redisson-fair", waitVariant: true}},
		},
	},
	{
		name: "php", title: "PHP",
		language:  &language{dir: "php", command: []string{"php", "app.php"}, warmUp: time.Second / 10, singleCaller: true},
		libraries: []*library{phpClient, symfony, pollingFast(symfony)},
	},
}

// setLanguages leaves out Python, whose peers have no sets.
var setLanguages = slices.DeleteFunc(slices.Clone(languages), func(s *store) bool { return s.language.dir == "python" })

// installed has the directories that this run has filled.
var installed = map[string]bool{}

// install builds the application, holdfast and holdfastd from the checkout, and returns the directory that has them.
func (l *language) install() (string, error) {
	root, err := testserver.CheckoutRoot()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, "build", "bench", l.dir)
	if installed[dir] {
		return dir, nil
	}
	script := filepath.Join(root, "bench", "apps", "install")
	if output, err := exec.Command(script, l.dir, dir).CombinedOutput(); err != nil {
		return "", fmt.Errorf("install the %s application: %w: %s", l.dir, err, output)
	}
	if err := testserver.BuildDaemon(filepath.Join(dir, "holdfastd")); err != nil {
		return "", err
	}
	if err := testserver.BuildCLI(filepath.Join(dir, "holdfast")); err != nil {
		return "", err
	}
	installed[dir] = true
	return dir, nil
}
