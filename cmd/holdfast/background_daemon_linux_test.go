//go:build !portable

package main

import (
	"os"
	"path/filepath"
	"testing"
)

// Only a subreaper is sure to find a daemon, which leaves the process group.
func TestDaemonEndsAfterBackgroundWork(t *testing.T) {
	e := newFileEnv(t)
	p := e.start("once", "L", "--", "bash", "-c", startSurvivor("setsid")+slowUpload)
	p.waitForOutput("waiting for background processes")
	daemon := e.survivor()
	if hasEnded(daemon) {
		t.Error("a daemon was terminated while the background work could still need it")
	}

	must(t, os.WriteFile(filepath.Join(e.dir, "finish"), nil, 0o600))
	p.wantExit(0, "leftover")
	if e.read("uploaded") != "dump\n" || !hasEnded(daemon) {
		t.Errorf("uploaded %q; the daemon has ended: %v", e.read("uploaded"), hasEnded(daemon))
	}
}
