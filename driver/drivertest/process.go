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
	"syscall"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

const jobEnv = "HOLDFAST_DRIVERTEST_WORK" // what a process that the suite started is to do

// job is the work of a process: some goroutines take a name. With a Counter each adds to it in its rounds, else it
// keeps the name until it is lost.
type job struct {
	URL        string
	TTL        time.Duration
	Name       string
	Contenders int
	Rounds     int
	Counter    string
}

// runJob does a job and tells its parent, a line for each event.
func runJob(text string) {
	var j job
	err := json.Unmarshal([]byte(text), &j)
	if err == nil {
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin)
			os.Exit(3) // the parent is gone
		}()
		err = j.run()
	}
	if err != nil {
		report("fault", err)
	}
}

func report(what ...any) { fmt.Fprintln(os.Stdout, what...) }

func (j *job) run() error {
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

func (j *job) count(c *client, to counter) error {
	for range j.Rounds {
		h, err := c.acquire(context.Background(), c.request(j.Name, 1, true))
		if err != nil {
			return err
		}
		to.add()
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
		driver.SleepJitter(context.Background(), 10*time.Millisecond)
	}
	report("lost")
	if err = c.release(context.Background(), h); !errors.Is(err, driver.ErrLost) {
		return fmt.Errorf("release of a lost lock: %w", err)
	}
	report("released")
	return nil
}

// process is a process that the suite started.
type process struct {
	t     *test
	cmd   *exec.Cmd
	lines chan string
}

// start starts a process, which is killed at the end of the case. Its faults are those of the case.
func (t *test) start(j job) *process {
	t.Helper()
	j.URL, j.TTL = t.URL, t.TTL
	text, err := json.Marshal(j)
	if err != nil {
		t.Fatalf("%v", err)
	}
	p := &process{t: t, cmd: exec.Command(os.Args[0]), lines: make(chan string, 1000)}
	p.cmd.Env = append(os.Environ(), jobEnv+"="+string(text))
	p.cmd.Stderr = os.Stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // nobody else wakes it when it was stopped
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
			if strings.HasPrefix(scanner.Text(), "fault") {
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

// expect waits for a line.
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
				p.t.Fatalf("the process ended before it said %q", line)
			}
		case <-limit:
			p.t.Fatalf("the process did not say %q within %v", line, p.t.waitTimeout)
		}
	}
}

func (p *process) kill() { _ = p.cmd.Process.Kill() }

// pause stops the process, and returns when it stands still.
func (p *process) pause() {
	_ = p.cmd.Process.Signal(syscall.SIGSTOP)
	var status syscall.WaitStatus
	_, _ = syscall.Wait4(p.cmd.Process.Pid, &status, syscall.WUNTRACED, nil)
}

func (p *process) resume() { _ = p.cmd.Process.Signal(syscall.SIGCONT) }
