package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/cmd/internal/stores"
	"github.com/holdfast-go/holdfast/driver"
)

var promises = map[driver.Class]string{
	driver.ClassA: "a majority of the servers keeps a lock: it survives the loss of the others",
	driver.ClassB: "one server or host: a lock ends with its holder's process or connection",
	driver.ClassC: "one server with leases: a lock is lost if the server loses its memory",
	driver.ClassD: "two may hold a lock after a fault that the documentation names",
}

// diagnosis is the JSON of doctor.
type diagnosis struct {
	Store    string   `json:"store"`
	Location string   `json:"location,omitempty"`
	Class    string   `json:"class"`
	Promise  string   `json:"promise"`
	Has      []string `json:"abilities"`
	Lacks    []string `json:"missing"`
	Warnings []string `json:"warnings"`
	Proof    []string `json:"proof"`
	OK       bool     `json:"ok"`
}

func (a *app) doctorCommand() *cobra.Command {
	return &cobra.Command{
		Use: "doctor", Short: "Say what the store promises and what is unsafe, and prove it with two clients",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			a.wait = 0
			if err := a.check(cmd, ""); err != nil {
				return err
			}
			first, err := a.open()
			if err != nil {
				return err
			}
			defer first.Close() //nolint:errcheck // its locks are released
			second, err := a.open()
			if err != nil {
				return err
			}
			defer second.Close() //nolint:errcheck // its locks are released
			d := newDiagnosis(first.Info())
			if !a.json {
				fmt.Fprintf(a.out, "store     %s\nclass     %s: %s\nhas       %s\nlacks     %s\n",
					d.Store, d.Class, d.Promise, strings.Join(d.Has, ", "), strings.Join(d.Lacks, ", "))
				if d.Location != "" {
					fmt.Fprintf(a.out, "location  %s\n", d.Location)
				}
				for _, w := range d.Warnings {
					fmt.Fprintf(a.out, "unsafe    %s\n", w)
				}
			}
			d.Proof, err = prove(a.ctx, first, second)
			d.OK = err == nil
			if a.json {
				printJSON(a.out, d)
			} else {
				fmt.Fprintf(a.out, "proof     %s\n", strings.Join(d.Proof, "\n          "))
			}
			return err
		},
	}
}

func newDiagnosis(info driver.Info) *diagnosis {
	d := &diagnosis{Store: info.Name, Class: string(info.Class), Promise: promises[info.Class], Warnings: info.Warnings}
	d.Location = info.Location
	for _, ability := range []struct {
		name string
		has  bool
	}{
		{"shared locks", info.Shared},
		{"semaphores", info.Semaphores},
		{"a queue in order of arrival", info.Fair},
		{"fencing tokens", info.Fencing},
		{"handles", info.Detach},
		{"ls and show", info.List},
		{"break", info.Break},
	} {
		if ability.has {
			d.Has = append(d.Has, ability.name)
		} else {
			d.Lacks = append(d.Lacks, ability.name)
		}
	}
	return d
}

// prove has two clients take a lock in turn. A rule that is broken ends holdfast with status 1.
func prove(ctx context.Context, first, second *client) (proof []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	name := "doctor/" + rand.Text()
	broken := func(text string) ([]string, error) {
		return append(proof, "BROKEN: "+text), &message{Exit: 1, Event: "broken", Text: text}
	}
	held, err := first.Acquire(ctx, name)
	if err != nil {
		return nil, err
	}
	defer held.Release() //nolint:errcheck // if it was not released before
	if _, err = second.Acquire(ctx, name, holdfast.Wait(0)); !errors.Is(err, holdfast.ErrHeld) {
		return broken("a second client was not refused while the first held the lock")
	}
	proof = append(proof, "a second client is refused while the first holds the lock")
	released := make(chan time.Time, 1)
	time.AfterFunc(100*time.Millisecond, func() { released <- time.Now(); _ = held.Release() })
	next, err := second.Acquire(ctx, name)
	if err != nil {
		return broken("a waiter did not get the lock when it was released")
	}
	if held.Valid() {
		return broken("a waiter got the lock before it was released")
	}
	took := time.Since(<-released).Round(10 * time.Microsecond)
	proof = append(proof, fmt.Sprintf("a waiter has it %v after the release", took))
	if first.Info().Fencing && next.Token() <= held.Token() {
		return broken("the token of the second was not larger")
	}
	return proof, next.Release()
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version, and the stores that it has", Args: cobra.NoArgs,
		Run: func(*cobra.Command, []string) {
			version := "unreleased"
			if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" && info.Main.Version != "(devel)" {
				version = info.Main.Version
			}
			if a.json {
				printJSON(a.out, map[string]any{"version": version, "go": runtime.Version(), "stores": stores.Schemes()})
				return
			}
			fmt.Fprintf(a.out, "holdfast %s, %s\nstores: %s\n", version, runtime.Version(), strings.Join(stores.Schemes(), ", "))
		},
	}
}
