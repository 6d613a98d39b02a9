package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/supervise"
	"github.com/holdfast-go/holdfast/once"
)

func (a *app) onceCommand() *cobra.Command {
	o := &once.Runner{}
	forget := false
	cmd := &cobra.Command{
		Use:   "once [FLAGS] KEY -- COMMAND [ARG...]",
		Short: "Run a command once for a key: repeats get its output and exit status",
		RunE: func(cmd *cobra.Command, args []string) error {
			if forget {
				return a.forget(cmd, args, o)
			}
			return a.once(cmd, args, o)
		},
		DisableFlagsInUseLine: true,
	}
	set, all := cmd.Flags(), pflag.NewFlagSet("", pflag.ContinueOnError)
	a.lockFlags(all, "forever")
	for _, name := range []string{"wait", "ttl", "label"} {
		set.AddFlag(all.Lookup(name))
	}
	a.commandFlags(set)
	a.flag(set, "keep", "time", "24h", "how long the key is remembered", duration(&o.Retention))
	set.BoolVar(&o.AtMostOnce, "at-most-once", false, "do not run it again after an interrupted run")
	set.BoolVar(&forget, "forget", false, "let KEY run again")
	return cmd
}

const oncePrefix = "once/" // of the lock

// output is what is kept of a command.
type output struct {
	Status         int
	Stdout, Stderr []byte
	Cut            bool // there was more
}

var errUnfinished = errors.New("a signal ended the command")

// once runs a command, or gives what it did before. A command that a signal ended has no result.
func (a *app) once(cmd *cobra.Command, args []string, o *once.Runner) error {
	if cmd.ArgsLenAtDash() == 1 && args[0] != "" {
		args = slices.Concat([]string{oncePrefix + args[0]}, args[1:])
	}
	c, names, command, err := a.prepare(cmd, args)
	if err != nil {
		return err
	}
	key := strings.TrimPrefix(names[0], oncePrefix)
	name := oncePrefix + key
	defer c.Close() //nolint:errcheck // the lock is released, or runs out
	if err := a.keepIn(c, o); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	begin := context.AfterFunc(a.ctx, func() { cancel(context.Cause(a.ctx)) })
	var telling sync.WaitGroup
	waiting, got := context.WithCancel(ctx)
	if !a.quiet && a.wait != 0 {
		telling.Go(func() { a.tellWait(waiting, c, name) })
	}
	ran := false
	out, err := once.Do(ctx, o, key, func(ctx context.Context) (*output, error) {
		got()
		telling.Wait()
		if !begin() { // from now on the command gets the signals
			return nil, context.Cause(a.ctx)
		}
		ran = true
		return a.record(c, holdfast.FromContext(ctx), command)
	}, a.request()...)
	got()
	telling.Wait()
	switch {
	case errors.Is(err, errUnfinished):
		return nil
	case a.ctx.Err() != nil && !ran:
		return context.Cause(a.ctx)
	case errors.Is(err, once.ErrInterrupted):
		return &message{Exit: 78, Event: "interrupted", Name: name, Text: fmt.Sprintf(
			"%v; to run it again: holdfast once --forget %s", err, printable(key))}
	case errors.Is(err, holdfast.ErrHeld):
		return a.busy(c, name, err)
	case err != nil || ran:
		return err
	}
	return a.replay(out)
}

// record runs a command, passes its output on and keeps it.
func (a *app) record(c *client, lease *holdfast.Lease, command []string) (*output, error) {
	stdout, err := listen(unix.Stdout)
	if err != nil {
		return nil, err
	}
	stderr, err := listen(unix.Stderr)
	if err != nil {
		stdout.end()
		return nil, err
	}
	a.result, err = a.supervise(c, []*holdfast.Lease{lease}, command)
	stdout.end()
	stderr.end()
	switch {
	case err != nil:
		return nil, err
	case a.result.Expired || lease.Context().Err() != nil:
		return nil, a.lost(c, lease.Name())
	case a.ctx.Err() != nil || a.result.Status.Signaled():
		return nil, errUnfinished
	}
	return &output{a.result.Code(), stdout.Bytes(), stderr.Bytes(), stdout.cut || stderr.cut}, nil
}

func (a *app) replay(out *output) error {
	if terminal(os.Stderr) {
		a.say(&message{Event: "replayed", Text: "it ran before; this is what it said"})
	}
	_, _ = a.out.Write(out.Stdout) // an error is found at the end
	_, _ = os.Stderr.Write(out.Stderr)
	if out.Cut {
		a.say(&message{Event: "cut", Text: "there was more output than is kept"})
	}
	a.result = supervise.Result{Status: syscall.WaitStatus(out.Status << 8)}
	return nil
}

func (a *app) forget(cmd *cobra.Command, args []string, o *once.Runner) error {
	if len(args) != 1 || args[0] == "" {
		a.problem("once --forget takes one KEY")
		args = []string{""}
	}
	if err := a.check(cmd, args[0]); err != nil {
		return err
	}
	c, err := a.open()
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // nothing is held
	if err := a.keepIn(c, o); err != nil {
		return err
	}
	run, err := o.Forget(a.ctx, args[0])
	if err != nil || run.Done {
		return err
	}
	key := printable(args[0])
	if run.Key == "" {
		return &message{Exit: 1, Event: "unknown", Name: args[0], Text: fmt.Sprintf("%s knows no key %s", c.Info().Name, key)}
	}
	if r, err := c.Inspect(a.ctx, oncePrefix+args[0]); err == nil && len(r.Holders) > 0 {
		a.say(&message{Event: "running", Name: r.Name, Text: key + " still runs; its result will not be kept"})
	}
	return nil
}

// keepIn has results kept where the locks are.
func (a *app) keepIn(c *client, o *once.Runner) (err error) {
	o.Locks = c.Client
	o.Results, err = once.ResultsOf(a.ctx, c.asks.Store)
	return err
}

// maxOutput is how many bytes are kept of each of stdout and stderr.
const maxOutput = 3_000_000

// listener passes on what is written to a descriptor, and keeps the beginning.
type listener struct {
	bytes.Buffer
	cut  bool
	fd   int
	old  *os.File
	done chan struct{}
}

func listen(fd int) (*listener, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer w.Close() //nolint:errcheck // it goes on as fd
	old, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 3)
	if err == nil {
		err = unix.Dup2(int(w.Fd()), fd)
	}
	if err != nil {
		_ = r.Close()
		return nil, err
	}
	l := &listener{fd: fd, old: os.NewFile(uintptr(old), "output"), done: make(chan struct{})}
	go func() {
		defer close(l.done)
		_, _ = io.Copy(io.MultiWriter(l.old, l), r)
		_ = r.Close() // if nobody reads the output, the command learns it
	}()
	return l, nil
}

func (l *listener) Write(data []byte) (int, error) {
	n := min(len(data), maxOutput-l.Len())
	l.cut = l.cut || n < len(data)
	l.Buffer.Write(data[:n])
	return len(data), nil
}

// end gives the descriptor back when all that was written has been passed on.
func (l *listener) end() {
	_ = unix.Dup2(int(l.old.Fd()), l.fd)
	<-l.done
	_ = l.old.Close()
}
