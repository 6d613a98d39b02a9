package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/driver/retry"
	"github.com/holdfast-go/holdfast/internal/wire"
)

const (
	watchInterval   = 250 * time.Millisecond
	watchTimeFormat = "15:04:05.000"
)

func (a *app) watchCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "watch [flags] [PREFIX]",
		Short: "Print locks as they are acquired and released",
		Long: `Print changes to the locks whose names begin with PREFIX, until interrupted.
The store is polled several times a second, so brief holds may be missed.`,
		Example: `  holdfast watch
  holdfast watch --json leader/`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeNames(""),
		RunE:              a.watch,
	}
}

type holderKey struct{ name, owner string }

// A snapshot contains the holders found by one poll.
type snapshot map[holderKey]holdfast.Contender

func takeSnapshot(ctx context.Context, c *client, prefix string) (snapshot, *holdfast.PausedError, error) {
	holders := snapshot{}
	var pause *holdfast.PausedError
	for lock, err := range c.List(ctx, prefix) {
		if errors.As(err, &pause) {
			break // it comes after the locks
		}
		if err != nil {
			return nil, nil, err
		}
		for _, holder := range lock.Holders {
			holders[holderKey{lock.Name, holder.Owner}] = holder
		}
	}
	return holders, pause, nil
}

func (a *app) watch(cmd *cobra.Command, args []string) error {
	if err := a.validate(cmd); err != nil {
		return err
	}
	c, err := a.connectExisting()
	if err != nil {
		return err
	}
	defer c.disconnect()
	c.opts.wait = forever // once connected, outlast any outage

	var previous, current snapshot
	var pause *holdfast.PausedError
	for event := "held"; ; event = "acquired" {
		start := time.Now()
		if previous != nil && !retry.SleepJitter(a.ctx, watchInterval) {
			return nil
		}
		wasPaused := pause != nil
		err := c.retry(func() (err error) {
			current, pause, err = takeSnapshot(a.ctx, c, optionalArg(args))
			return err
		})
		if _, interrupted := errors.AsType[signalError](err); interrupted {
			return nil
		}
		if err != nil {
			return err
		}
		if gap := time.Since(start); gap > 4*watchInterval {
			a.printGap(gap)
		}
		if pause != nil && !wasPaused {
			a.inform(&message{Event: "paused", Text: printable(pause.Error())})
		}
		a.printDifference("released", previous, current)
		a.printDifference(event, current, previous)
		if err := a.flushOutput(); err != nil {
			return err
		}
		previous = current
	}
}

type watchEventJSON struct {
	Event    string         `json:"event"`
	Time     time.Time      `json:"time"`
	Name     string         `json:"name,omitempty"`
	Holder   *contenderJSON `json:"holder,omitempty"`
	Duration wire.Millis    `json:"duration_ms,omitempty"`
}

// printDifference prints an event for each of the holders that is not in except.
func (a *app) printDifference(event string, holders, except snapshot) {
	now := time.Now()
	for key, holder := range holders {
		if _, ok := except[key]; ok {
			continue
		}
		if a.json {
			printJSON(a.out, watchEventJSON{Event: event, Time: now, Name: key.name, Holder: newContenderJSON(&holder)})
			continue
		}
		holder.ExpiresIn = 0 // misleading in a log
		fmt.Fprintf(a.out, "%s %-8s %s  %s\n",
			now.Format(watchTimeFormat), event, printable(key.name), describeHolder(&holder))
	}
}

func (a *app) printGap(gap time.Duration) {
	now := time.Now()
	if a.json {
		printJSON(a.out, watchEventJSON{Event: "gap", Time: now, Duration: wire.WholeMillis(gap)})
		return
	}
	fmt.Fprintf(a.out, "%s gap of %s: changes may be missing\n", now.Format(watchTimeFormat), formatDuration(gap))
}
