// Command holdfast runs programs under a distributed lock, and shows and frees locks. See docs/reference/cli.md.
package main

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/holdfast-go/holdfast/cmd/internal/supervise"
)

// app is one call of the command.
type app struct {
	flags
	out     *bufio.Writer    // stdout; it keeps its first error
	ctx     context.Context  // ends when a signal comes, with a caught as its cause
	began   bool             // the arguments are such that cobra takes them
	running atomic.Bool      // a command runs, and HUP and QUIT are its own business
	result  supervise.Result // how holdfast ends
	name    string           // of the command: run, ls …
}

func main() {
	a := &app{out: bufio.NewWriter(os.Stdout)}
	stop := a.catch()
	err := a.execute(os.Args[1:])
	stop()
	if e := a.out.Flush(); e != nil && err == nil {
		err = &message{Exit: 74, Event: "output", Text: "cannot write the output: " + e.Error()}
	}
	if err != nil {
		a.result = a.fail(err)
		a.failEval()
	}
	a.result.Exit()
}

// execute runs a command. An unknown flag does not end the parsing, so that all that is wrong is told at once.
func (a *app) execute(args []string) error {
	root := a.commands()
	var unknowns []string
	for {
		a.problems = slices.Clone(unknowns)
		root.SetArgs(args)
		cmd, err := root.ExecuteC()
		a.name = cmd.Name()
		unknown, ok := errors.AsType[*pflag.NotExistError](err)
		if _, told := errors.AsType[*message](err); !ok && err != nil && !a.began && !told {
			a.problem("%s", strings.Join(strings.Fields(err.Error()), " "))
			return a.usage(cmd)
		} else if !ok {
			return err
		}
		unknowns = append(unknowns, err.Error())
		a.unknown = true
		i := slices.IndexFunc(args, func(arg string) bool {
			arg, _, _ = strings.Cut(arg, "=")
			return arg == "--"+unknown.GetSpecifiedName() || arg == "-"+unknown.GetSpecifiedShortnames()
		})
		if i < 0 {
			a.problems = unknowns
			return a.usage(cmd)
		}
		args = slices.Delete(slices.Clone(args), i, i+1)
	}
}

func (a *app) commands() *cobra.Command {
	root := &cobra.Command{
		Use:   "holdfast",
		Short: "Run programs under a distributed lock, and show and free locks",
		RunE: func(cmd *cobra.Command, _ []string) error {
			a.problem("a command is missing, such as: holdfast run NAME -- COMMAND")
			return a.usage(cmd)
		},
		PersistentPreRun: func(*cobra.Command, []string) { a.began = true },

		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if _, ok := errors.AsType[*pflag.NotExistError](err); ok {
			return err // for execute
		}
		a.problem("%v", err)
		return a.usage(cmd)
	})
	a.common(root.PersistentFlags())
	root.AddCommand(a.runCommand(), a.cronCommand(), a.electCommand(), a.onceCommand())
	root.AddCommand(a.lsCommand(), a.showCommand(), a.watchCommand(), a.breakCommand())
	root.AddCommand(a.handleCommands()...)
	root.AddCommand(a.doctorCommand(), a.schemaCommand(), a.versionCommand())
	return root
}

// caught is a signal that ended a wait of this process.
type caught syscall.Signal

func (c caught) Error() string { return "interrupted by " + unix.SignalName(syscall.Signal(c)) }

// catch lets a.ctx end when a signal comes.
func (a *app) catch() (stop func()) {
	ctx, cancel := context.WithCancelCause(context.Background())
	a.ctx = ctx
	signals := make(chan os.Signal, 4)
	if heeded := supervise.Signals(); len(heeded) > 0 {
		signal.Notify(signals, heeded...)
	}
	go func() {
		for s := range signals {
			if n, _ := s.(syscall.Signal); !a.running.Load() || n == syscall.SIGINT || n == syscall.SIGTERM {
				cancel(caught(n))
			}
		}
	}()
	return func() { signal.Stop(signals); close(signals) }
}

// fail tells an error and gives the end that belongs to it.
func (a *app) fail(err error) supervise.Result {
	if c, ok := errors.AsType[caught](err); ok {
		a.say(&message{Exit: 128 + int(c), Event: "signal", Text: c.Error()})
		return supervise.Result{Status: syscall.WaitStatus(c)}
	}
	m := explain(err)
	if m.Event == "skipped" {
		a.say(m)
	} else {
		a.report(m)
	}
	return supervise.Result{Err: &supervise.Error{Status: m.Exit, Text: m.Text}}
}
