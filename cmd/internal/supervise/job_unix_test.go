//go:build linux || darwin

package supervise

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// A job is a program started by a test.
type job struct {
	*exec.Cmd
	t    *testing.T
	dir  string // contains the files "lock" and "output"
	seen int    // bytes of output consumed by waitForOutput
}

// start runs a program in a new session. $RUN invokes the run function of this binary, which locks the file $LOCK.
func start(t *testing.T, name string, args ...string) *job {
	t.Helper()
	return launch(t, nil, name, args...)
}

func launch(t *testing.T, terminal *os.File, name string, args ...string) *job {
	t.Helper()
	j := &job{Cmd: exec.Command(name, args...), t: t, dir: t.TempDir()}
	output, err := os.Create(filepath.Join(j.dir, "output"))
	storetest.Must(t, err)
	defer output.Close()
	j.Env = append(os.Environ(), "RUN="+os.Args[0]+" run", "LOCK="+filepath.Join(j.dir, "lock"),
		"SETSID="+os.Args[0]+" setsid",
		"PS1=ready> ", "TERM=dumb", "GORACE=atexit_sleep_ms=0") // the race detector sleeps at each exit
	j.Dir, j.Stdout, j.Stderr = j.dir, output, output
	j.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if terminal != nil {
		j.Stdin, j.Stdout, j.Stderr = terminal, terminal, terminal
		j.SysProcAttr.Setctty = true
	}
	storetest.Must(t, j.Start())
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("output: %q", j.read("output"))
		}
		_ = syscall.Kill(-j.Process.Pid, syscall.SIGKILL)
		_ = j.Wait()
	})
	return j
}

// read returns the contents of a file in the job's directory.
func (j *job) read(name string) string {
	b, _ := os.ReadFile(filepath.Join(j.dir, name))
	return string(b)
}

// waitFor polls done, with a timeout long enough for a busy machine.
func (j *job) waitFor(what string, done func() bool) {
	j.t.Helper()
	for end := time.Now().Add(time.Minute); !done(); <-time.After(2 * time.Millisecond) {
		if time.Now().After(end) {
			j.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// waitForOutput waits for text to appear in the output after the previous match.
func (j *job) waitForOutput(text string) {
	j.t.Helper()
	j.waitFor(strconv.Quote(text), func() bool {
		i := strings.Index(j.read("output")[j.seen:], text)
		if i >= 0 {
			j.seen += i + len(text)
		}
		return i >= 0
	})
}

// waitStarted waits for a command that writes its PID to $LOCK.pid and prints "up", and returns the process IDs. It
// also waits until the guard is ready, because an earlier signal could be delivered twice.
func (j *job) waitStarted() (run, guard, command int) {
	j.t.Helper()
	j.waitForOutput("up")
	command, _ = strconv.Atoi(strings.TrimSpace(j.read("lock.pid")))
	parents := map[int]int{}
	for _, p := range processTable() {
		parents[p.pid] = p.parent
	}
	guard = parents[command]
	run = parents[guard]
	j.waitFor("the guard", func() bool {
		isReady := func(p process) bool { return p.pid == guard && p.name == guardName }
		return !subreaper || slices.ContainsFunc(processTable(), isReady)
	})
	return run, guard, command
}

// wantExit waits for the job and checks its exit code, which is 128+n for signal n. It also checks that the lock is
// free; any surviving descendant would keep it open.
func (j *job) wantExit(code int) (output string) {
	j.t.Helper()
	_ = j.Wait()
	status, _ := j.ProcessState.Sys().(syscall.WaitStatus)
	signaled := code > 128 && code < 160 && (subreaper || slices.Contains([]int{129, 130, 137, 143}, code))
	if resultOf(status).Code() != code || status.Signaled() != signaled {
		j.t.Errorf("exited with %v, want %d", j.ProcessState, code)
	}
	if !j.lockIsFree() {
		j.t.Error("a surviving process still holds the lock")
	}
	return j.read("output")
}

func (j *job) lockIsFree() bool {
	f, err := os.OpenFile(filepath.Join(j.dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	storetest.Must(j.t, err)
	defer f.Close()
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}
