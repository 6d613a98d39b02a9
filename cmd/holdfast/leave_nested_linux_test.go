//go:build !portable

package main

import (
	"strings"
	"testing"
)

// Only a subreaper is sure to find what a nested run has left. The portable guard can miss it between two scans.
func TestEnclosingRunDecidesAboutDescendants(t *testing.T) {
	e := newFileEnv(t)
	nest := func(outer string) *process {
		args := strings.Fields(outer + " -- holdfast run --leave-descendants B -- sh -c")
		return e.start(append(args, startSurvivor("setsid"))...)
	}
	nest("run A").wantExit(0, "leftover")
	if !hasEnded(e.survivor()) {
		t.Error("the background process has outlived a run without the flag")
	}
	nest("run --leave-descendants A").wantExit(0)
	if hasEnded(e.survivor()) {
		t.Error("the background process was terminated, although both runs have the flag")
	}
	nest("run B").wantExit(exitUsage, "--leave-descendants only to that run")
}
