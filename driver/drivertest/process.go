package drivertest

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
)

const jobEnv = "HOLDFAST_DRIVERTEST_JOB"

// job is the work of a child process, in which Contenders goroutines acquire one lock. If Counter names a file, each
// increments it Rounds times. Otherwise each keeps the lock until it is lost. With a Minimum, a single holdfast.Client
// keeps the lock instead.
type job struct {
	URL        string
	TTL        time.Duration
	Name       string
	Contenders int
	Rounds     int
	Counter    string
	Minimum    time.Duration
}

// runJob runs a JSON-encoded job and reports each event to the parent as a line on standard output.
func runJob(text string) {
	var j job
	err := json.Unmarshal([]byte(text), &j)
	if err == nil {
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin)
			os.Exit(3) // the parent has exited
		}()
		err = j.run()
	}
	if err != nil {
		report("error", err)
	}
}

func report(what ...any) { fmt.Fprintln(os.Stdout, what...) }

func (j *job) run() error {
	if j.Minimum > 0 {
		return j.holdWithMinimum()
	}
	c, err := newClient(opener, j.URL, j.TTL)
	if err != nil {
		return err
	}
	contender := func() error { return j.holdUntilLost(c) }
	if j.Counter != "" {
		file, err := os.OpenFile(j.Counter, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		contender = func() error { return j.count(c, counter{file}) }
	}
	errs := make(chan error)
	for range j.Contenders {
		go func() { errs <- contender() }()
	}
	for range j.Contenders {
		err = errors.Join(err, <-errs)
	}
	return err
}

func (j *job) holdWithMinimum() error {
	store, err := opener(j.URL, j.TTL)
	if err != nil {
		return err
	}
	locks, err := holdfast.New(store, &holdfast.Options{TTL: j.TTL, NoPrefix: true})
	if err != nil {
		return err
	}
	return locks.Do(context.Background(), j.Name, func(ctx context.Context) error {
		report("held")
		<-ctx.Done()
		return nil
	}, holdfast.HoldAtLeast(j.Minimum))
}

func (j *job) count(c *client, to counter) error {
	for range j.Rounds {
		h, err := c.acquire(context.Background(), c.request(j.Name, 1, true))
		if err != nil {
			return err
		}
		to.addUnevenly()
		if err = c.release(context.Background(), h); err != nil {
			return err
		}
		report("counted")
	}
	return nil
}

func (j *job) holdUntilLost(c *client) error {
	h, err := c.acquire(context.Background(), c.request(j.Name, 1, true))
	if err != nil {
		return err
	}
	report("held")
	for c.deadline(h) != 0 {
		retry.SleepJitter(context.Background(), 10*time.Millisecond)
	}
	report("lost")
	if err = c.release(context.Background(), h); !errors.Is(err, driver.ErrLost) {
		return fmt.Errorf("release of a lost lock: %w", err)
	}
	report("released")
	return nil
}

// process is a child process that runs a job.
type process struct {
	t     *test
	cmd   *exec.Cmd
	lines chan string
}

// start starts a child process, which is killed when the case ends. Its errors fail the case.
func (t *test) start(j job) *process {
	t.Helper()
	j.URL, j.TTL = t.URL, t.requestTTL
	text, err := json.Marshal(j)
	if err != nil {
		t.Fatalf("%v", err)
	}
	p := &process{t: t, cmd: exec.Command(os.Args[0]), lines: make(chan string, 1000)}
	p.cmd.Env = append(os.Environ(), jobEnv+"="+string(text))
	p.cmd.Stderr = os.Stderr
	p.cmd.SysProcAttr = proctest.Attr()
	_, inErr := p.cmd.StdinPipe()
	out, outErr := p.cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, p.cmd.Start()); err != nil {
		t.Fatalf("%v", err)
	}
	read := make(chan struct{})
	go func() {
		defer close(read)
		defer close(p.lines)
		for scanner := bufio.NewScanner(out); scanner.Scan(); {
			if strings.HasPrefix(scanner.Text(), "error") {
				t.Errorf("process: %s", scanner.Text())
			}
			p.lines <- scanner.Text()
		}
	}()
	t.addCleanup(func() {
		p.kill()
		<-read
		_ = p.cmd.Wait()
	})
	return p
}

// expect waits until the process reports the given event.
func (p *process) expect(line string) {
	p.t.Helper()
	limit := time.After(p.t.waitTimeout)
	for {
		select {
		case got, ok := <-p.lines:
			if got == line {
				return
			}
			if !ok {
				p.t.Fatalf("the process exited without reporting %q", line)
			}
		case <-limit:
			p.t.Fatalf("the process did not report %q within %v", line, p.t.waitTimeout)
		}
	}
}

func (p *process) kill() { _ = p.cmd.Process.Kill() }

func (p *process) pause() {
	if err := proctest.Pause(p.cmd.Process); err != nil {
		p.t.Fatalf("pause the process: %v", err)
	}
}

func (p *process) resume() { _ = proctest.Resume(p.cmd.Process) }
