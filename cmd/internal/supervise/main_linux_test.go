package supervise

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"
)

// A test that sends a signal to several processes may be held up between two of them. This comes before any init, and
// so before the guard's work.
var _ = func() bool {
	forwardDelay = time.Second
	return true
}()

// TestMain also is a small `holdfast run` on a file lock: the tests run this binary as "BINARY run FLAGS COMMAND…".
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "run" {
		run(os.Args[2:])
	}
	os.Exit(m.Run())
}

// run takes the lock $LOCK. WINCH makes it lose the lock: at once, or at the end of the time that -extend says.
func run(args []string) {
	flags := flag.NewFlagSet("run", flag.ExitOnError)
	grace := flags.Duration("grace", time.Minute, "")
	extend := flags.Duration("extend", 0, "")
	_ = flags.Parse(args)
	if err := Check(flags.Arg(0)); err != nil {
		fail(err)
	}
	f, err := os.OpenFile(os.Getenv("LOCK"), os.O_RDWR|os.O_CREATE, 0o600)
	if err == nil {
		err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX)
	}
	if err != nil {
		fail(err)
	}
	r, err := Start(Command{
		Args: flags.Args(), Env: []string{"ADDED=by run"}, Files: []*os.File{f}, Grace: *grace,
		Notify: func(event, text string) { fmt.Fprintln(os.Stderr, event+": "+text) },
	})
	if err != nil {
		fail(err)
	}
	lose := make(chan os.Signal, 1)
	signal.Notify(lose, syscall.SIGWINCH)
	go func() {
		for range lose {
			if *extend == 0 {
				r.Terminate()
				continue
			}
			r.Extend(*extend)
			fmt.Fprintln(os.Stderr, "extended")
		}
	}()
	result := r.Wait()
	if f.Close(); result.Err != nil {
		fail(result.Err)
	}
	if result.Expired {
		fmt.Fprintln(os.Stderr, "expired")
	}
	result.Exit()
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, "run: "+err.Error())
	if e, ok := errors.AsType[*Error](err); ok {
		os.Exit(e.Status)
	}
	os.Exit(1)
}
