package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver"
)

func (a *app) electCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "elect [FLAGS] NAME -- COMMAND [ARG...]", Short: "Run a command while leading, and again after each election",
		Long: "Run a command while this process leads: while it holds the lock leader/NAME. After a loss it stands again.",
		RunE: a.elect, ValidArgsFunction: a.complete, DisableFlagsInUseLine: true,
	}
	a.holderFlags(cmd.Flags())
	a.commandFlags(cmd.Flags())
	return cmd
}

func (a *app) elect(cmd *cobra.Command, args []string) error {
	a.elects, a.wait = true, forever
	c, names, command, err := a.prepare(cmd, args)
	if err != nil {
		return err
	}
	name := names[0]
	defer c.Close() //nolint:errcheck // the lock is released, or runs out
	pause := time.Second
	for {
		lease, err := a.acquire(c, name)
		if err != nil {
			return err
		}
		began := time.Now()
		if a.result, err = a.supervise(c, []*holdfast.Lease{lease}, command); err != nil {
			return err
		}
		if time.Since(began) > 30*time.Second {
			pause = time.Second
		}
		lost, died := lease.Release(), a.result.Status.Signal()
		var why string
		switch {
		case a.ctx.Err() != nil:
			return nil
		case a.result.Expired || errors.Is(lost, holdfast.ErrLost):
			why, pause = a.lost(c, name).Text, time.Second
		case a.result.Code() == 0, died == syscall.SIGHUP, died == syscall.SIGQUIT:
			return nil
		default:
			why = fmt.Sprintf("the command ended with status %d", a.result.Code())
		}
		a.report(&message{Event: "resigned", Name: name, Text: why + "; standing for election again in " + short(pause)})
		if !driver.SleepJitter(a.ctx, pause) {
			return context.Cause(a.ctx)
		}
		pause = min(2*pause, 30*time.Second)
	}
}
