package supervise

import (
	"bufio"
	"cmp"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Check returns an [*Error] if the command line cannot be executed or supervised. Call it before acquiring the lock. A
// program name without a directory is looked up in PATH.
func Check(args []string) error {
	_, err := lookPath(args)
	return err
}

// Signals returns the signals that should cancel a wait for a lock: SIGHUP, SIGINT, SIGQUIT and SIGTERM, except any
// that are being ignored, as under nohup. Catching an ignored signal would keep the command from inheriting that
// setting.
func Signals() []os.Signal {
	return notIgnored(syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM)
}

func notIgnored(signals ...syscall.Signal) []os.Signal {
	var out []os.Signal
	for _, s := range signals {
		if !ignored(s) {
			out = append(out, s)
		}
	}
	return out
}

// A Run is a started command. Extend and Terminate may be called from any goroutine, even after Wait.
type Run struct {
	Command
	tree             tree
	requests, events *os.File // pipes to and from the guard, with one message per line
	signals          chan os.Signal
}

// Start starts the command or returns an [*Error]. Until Wait returns, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1 and
// SIGUSR2 do not terminate this process. They are forwarded after 50 ms, unless the command received the same signal
// within the last half second, for example from the terminal. During its first few milliseconds, the command may
// receive a signal twice.
func Start(c Command) (*Run, error) {
	path, err := lookPath(c.Args)
	if err != nil {
		return nil, err
	}
	r := &Run{Command: c, signals: make(chan os.Signal, 16)}
	// Catch SIGPIPE because writing to a closed pipe must not be fatal.
	signal.Notify(r.signals, notIgnored(append(slices.Concat(forwardedSignals, jobControlSignals), syscall.SIGPIPE)...)...)
	if err := r.startGuard(path); err != nil {
		r.close()
		return nil, &Error{StatusNoGuard, "cannot start the guard process: " + err.Error()}
	}
	go func() {
		for s := range r.signals {
			if n, _ := s.(syscall.Signal); n != syscall.SIGPIPE {
				r.send("signal", int64(n))
			}
		}
	}()
	return r, nil
}

func (r *Run) startGuard(path string) (err error) {
	var requests, events *os.File // the guard's ends
	if requests, r.requests, err = os.Pipe(); err != nil {
		return err
	}
	defer requests.Close() //nolint:errcheck // the guard has a copy
	if r.events, events, err = os.Pipe(); err != nil {
		return err
	}
	defer events.Close()      //nolint:errcheck // the guard has a copy
	if !r.Deadline.IsZero() { // this process could be stopped as soon as the guard exists
		r.Extend(time.Until(r.Deadline))
	}
	inherit := []uintptr{requests.Fd(), events.Fd()}
	for _, f := range r.Files {
		inherit = append(inherit, f.Fd())
	}
	env := slices.DeleteFunc(os.Environ(), func(old string) bool {
		name, _, _ := strings.Cut(old, "=")
		return slices.ContainsFunc(r.Env, func(v string) bool { return strings.HasPrefix(v, name+"=") })
	})
	args := append([]string{r.KillAfter.String(), strconv.Itoa(int(r.Descendants)), path}, r.Args...)
	return r.tree.startGuard(inherit, args, &syscall.ProcAttr{
		Env:   append(env, r.Env...),
		Files: []uintptr{os.Stdin.Fd(), cmp.Or(r.Stdout, os.Stdout).Fd(), cmp.Or(r.Stderr, os.Stderr).Fd()},
	})
}

// send sends a request to the guard. It can fail only if the guard has exited, which Wait detects.
func (r *Run) send(request string, n int64) { _, _ = fmt.Fprintln(r.requests, request, n) }

// Extend sets the lock's deadline to d from now. At the deadline, the command and its descendants receive SIGKILL.
// SIGTERM precedes it by KillAfter or 30% of d, whichever is shorter, and after that the termination cannot be
// canceled.
func (r *Run) Extend(d time.Duration) { r.send("deadline", int64(now()+d)) }

// Terminate sends SIGTERM to the command and its descendants, followed by SIGKILL after KillAfter or at the
// deadline, whichever comes first. It does not block. On Windows, Ctrl-Break takes the place of SIGTERM.
func (r *Run) Terminate() { r.send("terminate", 0) }

// Wait blocks until the command and all of its descendants have exited, or have been left by [LeaveDescendants]. It
// must be called exactly once.
func (r *Run) Wait() Result {
	defer r.close()
	notify := r.Notify
	if notify == nil {
		notify = func(string, string) {}
	}
	result := Result{Signal: syscall.SIGKILL}
	exited := false
	for lines := bufio.NewScanner(r.events); lines.Scan(); {
		switch event, text, _ := strings.Cut(lines.Text(), " "); event {
		case "expired":
			result.Expired = true
		case "background":
			result.Waited = true
			notify(event, text)
		case "126", "127":
			status, _ := strconv.Atoi(event)
			result.Err, exited = &Error{status, text}, true
		case "exited":
			_, _ = fmt.Sscan(text, &result.exitCode, &result.Signal)
			exited = true
		default:
			notify(event, text)
		}
	}
	r.tree.waitForGuard() // it has closed the pipe but may still have the lock files open
	if !exited {
		notify("guard", "the guard process was killed; killing the command")
		for k := (killer{tree: &r.tree, notify: notify}); !r.tree.empty(); <-time.After(k.sweepInterval()) {
			k.sweep()
		}
	}
	return result
}

func (r *Run) close() {
	signal.Stop(r.signals)
	close(r.signals)
	_ = r.requests.Close()
	_ = r.events.Close()
	r.tree.close()
}
