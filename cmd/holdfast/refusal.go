package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-go/holdfast/cmd/internal/overwrite"
	"github.com/holdfast-go/holdfast/cmd/internal/supervise"
	"github.com/holdfast-go/holdfast/internal/callinfo"
	"github.com/holdfast-go/holdfast/jobs"
)

// checkOutput refuses a job whose output overwrites a file. The shell has emptied that file before this process starts,
// and would do so at every skip. So every start is refused, which reveals the mistake while there is nothing to lose.
func checkOutput() error {
	file := overwrite.Target()
	if file == "" {
		return nil
	}
	return fmt.Errorf("each skip of this job would empty %s; move the redirection into the command, as in "+
		"holdfast cron NAME -- sh -c 'COMMAND > FILE', or for a log, use >>", printable(file))
}

// recordRefusal adds a failed run to the job's record if err will recur at every start, because nobody reads the output
// of a job at night.
func (a *app) recordRefusal(o *cronOptions, err error) {
	failure := classify(err)
	refusals := []int{exitUsage, supervise.StatusNotExecutable, supervise.StatusNotFound}
	if !slices.Contains(refusals, failure.Exit) || len(o.names) != 1 || a.checkStoreSetting() != nil {
		return
	}
	// A store that is too unsafe for locks can still keep a record.
	a.ctx = callinfo.WithOpenOptions(a.ctx, callinfo.OpenOptions{AllowUnsafe: true})
	c, err := a.connect(&lockOptions{label: o.label, hideWarnings: true})
	if err != nil {
		return // the refusal matters more
	}
	defer c.disconnect()
	reason, _, _ := strings.Cut(failure.Text, "\nsee ") // without the pointer to --help
	jobs.New(c.Client, nil).RecordRejection(a.ctx, o.names[0], o.expect, errors.New(reason))
}
