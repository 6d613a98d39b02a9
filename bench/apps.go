//go:build linux && integration

package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/testserver/redistest"
)

// An appWorkload is what a section asks of the applications in other languages. apps/README.md has their protocol.
type appWorkload struct {
	contended bool          // each caller is a process, and all of them want one lock
	sets      bool          // there is one caller, and the number of clients is the size of its set
	postgres  bool          // the store is PostgreSQL instead of Redis
	files     bool          // the store is a directory on a disk, and there is no daemon
	roundTrip time.Duration // to the store; a daemon is always on the application's host
}

// A testbed has what the applications of one group share. Unlike Go's workers, they last for all of their samples,
// because a JVM needs much longer to warm up than a sample takes.
type testbed struct {
	appWorkload
	*language

	dir                 string // has the application, holdfast and holdfastd
	storeURL, daemonURL string
	redisPID            int
	apps                map[*library][]*app
}

// measureApps takes the samples of a group of applications. It alternates between the libraries.
func (r *runner) measureApps(ctx context.Context, g group, cells []*cell) error {
	srv := &server{}
	defer srv.close()
	b := &testbed{appWorkload: *g.section.apps, language: g.store.language, apps: map[*library][]*app{}}
	if err := b.start(srv, r.opts.DataDir); err != nil {
		return err
	}
	defer b.stopApps()
	for _, c := range cells {
		if err := b.prepare(ctx, c); err != nil {
			c.add(nil, err)
		}
	}
	for _, c := range slices.Repeat(cells, r.opts.repeats) {
		if c.Error == "" {
			c.add(b.measure(c.cellID, r.opts.Duration))
		}
	}
	return nil
}

// start installs the application, and starts the store and a shared daemon.
func (b *testbed) start(srv *server, dataDir string) (err error) {
	if b.dir, err = b.install(); err != nil {
		return err
	}
	if b.files {
		dir, err := os.MkdirTemp(dataDir, "bench")
		srv.add(dir, func() { _ = os.RemoveAll(dir) })
		b.storeURL = "file://" + dir
		return err
	}
	urlFormat, addr, err := b.startStore(srv)
	if err != nil {
		return err
	}
	if b.roundTrip > 0 {
		relay, err := testserver.NewRelay(addr)
		if err != nil {
			return err
		}
		srv.cleanups = append(srv.cleanups, relay.Close)
		relay.SetLatency(b.roundTrip / 2)
		addr = relay.Addr()
	}
	b.storeURL = fmt.Sprintf(urlFormat, addr)
	storeFlags := func(string) []string { return []string{"--store", b.storeURL} }
	if err := runDaemon(srv, b.daemonPath(), storeFlags); err != nil {
		return err
	}
	b.daemonURL = "holdfast://" + srv.addrs[0]
	return nil
}

// startStore returns the store's address, and its URL with %s in place of that.
func (b *testbed) startStore(srv *server) (urlFormat, addr string, err error) {
	if b.postgres {
		db := &server{}
		srv.cleanups = append(srv.cleanups, db.close)
		if err := startPostgres(db); err != nil {
			return "", "", err
		}
		return postgresURL, db.addrs[0], nil
	}
	redis, err := redistest.Start(withoutPersistence...)
	if err != nil {
		return "", "", err
	}
	srv.cleanups = append(srv.cleanups, redis.Close)
	b.redisPID, err = strconv.Atoi(redis.Info("process_id"))
	return "redis://%s", redis.Addr(), err
}

func (b *testbed) daemonPath() string { return filepath.Join(b.dir, "holdfastd") }

// processes returns the number of processes among which the callers are divided.
func (b *testbed) processes(callers int) int {
	if b.contended || b.singleCaller && !b.sets {
		return callers
	}
	return 1
}

// prepare starts the processes that a cell needs, and warms them up with its workload at full speed.
func (b *testbed) prepare(ctx context.Context, c *cell) error {
	_, _, lib, err := lookUp(c.cellID)
	if err != nil {
		return err
	}
	processes := b.processes(c.Clients)
	for len(b.apps[lib]) < processes {
		a, err := b.startApp(ctx, lib.app)
		if err != nil {
			return err
		}
		b.apps[lib] = append(b.apps[lib], a)
	}
	apps := b.apps[lib][:processes]
	c.Server = apps[0].runtime
	// The first cycle connects, and may start a daemon. That must not use up the time for warming up.
	if _, _, err := b.run(apps, c.Clients, holdTime, 0); err != nil {
		return err
	}
	rounds := max(1, processes/runtime.NumCPU())
	_, _, err = b.run(apps, c.Clients, time.Duration(rounds)*b.warmUp, 0)
	return err
}

// measure takes one sample.
func (b *testbed) measure(id cellID, window time.Duration) (sample, error) {
	_, _, lib, err := lookUp(id)
	if err != nil {
		return nil, err
	}
	apps := b.apps[lib][:b.processes(id.Clients)]
	pids := map[string][]int{}
	if b.redisPID != 0 {
		pids["redis_cpu_us"] = []int{b.redisPID}
	}
	for _, a := range apps {
		pids["app_cpu_us"] = append(pids["app_cpu_us"], a.cmd.Process.Pid)
	}
	if id.isHoldfast() {
		pids["daemon_cpu_us"] = append(processesOf(b.daemonPath()), processesOf(filepath.Join(b.dir, "holdfast"))...)
	}
	var work time.Duration
	switch {
	case b.contended && b.files:
		work = fileHoldTime
	case b.contended:
		work = holdTime
	case b.files:
		window /= 4 // a cycle is short
	}

	before := map[string]time.Duration{}
	for metric := range pids {
		before[metric] = cpuTimeOf(pids[metric])
	}
	cycles, longestWaitMillis, err := b.run(apps, id.Clients, window, work)
	if err != nil {
		return nil, err
	}
	if cycles == 0 {
		return nil, errors.New("no cycle was completed")
	}
	s := sample{"cycles_per_s": cycles / window.Seconds()}
	for metric := range pids {
		s[metric] = float64((cpuTimeOf(pids[metric]) - before[metric]).Microseconds()) / cycles
	}
	if b.sets {
		s["cycle_ms"] = millis(window) / cycles
	}
	if b.contended {
		s["wait_max_ms"] = longestWaitMillis
	}
	return s, nil
}

// run divides the callers among the applications, and returns their total after the given time.
func (b *testbed) run(apps []*app, callers int, d, work time.Duration) (cycles, longestWaitMillis float64, err error) {
	name := rand.Text()
	for _, a := range apps {
		var names []string
		for range callers / len(apps) {
			if !b.contended {
				name = rand.Text()
			}
			names = append(names, name)
		}
		separator := " "
		if b.sets {
			separator = ","
		}
		locks := strings.Join(names, separator)
		if _, err := fmt.Fprintln(a.input, d.Milliseconds(), work.Milliseconds(), locks); err != nil {
			return 0, 0, a.explain(err)
		}
	}
	for _, a := range apps {
		var grants, waitMillis float64
		hung := time.AfterFunc(d+time.Minute, func() { _ = a.cmd.Process.Kill() })
		_, err := fmt.Fscanln(a.output, &grants, &waitMillis)
		hung.Stop()
		if err != nil {
			return 0, 0, a.explain(err)
		}
		cycles += grants
		longestWaitMillis = max(longestWaitMillis, waitMillis)
	}
	return cycles, longestWaitMillis, nil
}

// An app is a running application.
type app struct {
	cmd     *exec.Cmd
	input   io.Writer
	output  *bufio.Reader
	stderr  strings.Builder
	runtime string // its name and version
}

func (b *testbed) startApp(ctx context.Context, lib appLibrary) (*app, error) {
	url := b.storeURL
	if lib.sharedDaemon {
		url = b.daemonURL
	}
	retryMillis := strconv.FormatInt(lib.retry.Milliseconds(), 10)
	return runApp(ctx, b.dir, slices.Concat(b.command, []string{lib.arg, url, retryMillis}))
}

// runApp starts an application that is installed in dir, and waits for its greeting.
func runApp(ctx context.Context, dir string, command []string) (*app, error) {
	a := &app{cmd: exec.CommandContext(ctx, command[0], command[1:]...)}
	a.cmd.Dir = dir
	a.cmd.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
	a.cmd.Stderr = &a.stderr
	var err error
	if a.input, err = a.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	output, err := a.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := a.cmd.Start(); err != nil {
		return nil, err
	}
	a.output = bufio.NewReader(output)
	greeting, err := a.output.ReadString('\n')
	if err != nil {
		return nil, a.explain(err)
	}
	a.runtime = strings.TrimSpace(greeting)
	return a, nil
}

// stop ends the application, and with it its helper process.
func (a *app) stop() {
	_ = a.cmd.Process.Kill()
	_ = a.cmd.Wait()
}

// explain stops an application that has failed, and adds what it wrote to err.
func (a *app) explain(err error) error {
	a.stop()
	return fmt.Errorf("%w: %.2000s", err, strings.TrimSpace(a.stderr.String()))
}

func (b *testbed) stopApps() {
	for _, apps := range b.apps {
		for _, a := range apps {
			a.stop()
		}
	}
}

// processesOf returns the IDs of the processes that run a program.
func processesOf(program string) []int {
	var pids []int
	links, _ := filepath.Glob("/proc/[0-9]*/exe")
	for _, link := range links {
		if target, _ := os.Readlink(link); target == program {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(link)))
			pids = append(pids, pid)
		}
	}
	return pids
}

// cpuTimeOf returns the total CPU time of the processes. Their clocks are more precise than the ticks in /proc.
func cpuTimeOf(pids []int) time.Duration {
	var total time.Duration
	for _, pid := range pids {
		// This is how clock_getcpuclockid(3) derives the ID of a process's clock on Linux.
		const cpuClockSched = 2
		clock := int32(^pid<<3 | cpuClockSched)
		var t unix.Timespec
		if unix.ClockGettime(clock, &t) == nil {
			total += time.Duration(t.Nano())
		}
	}
	return total
}
