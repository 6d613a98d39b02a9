package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// slowUpload is a script whose upload outlasts it, until the file "finish" exists.
const slowUpload = `echo dump | tee >(until [ -e finish ]; do sleep 0.05; done; cat >uploaded) >local`

func (e *env) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(e.dir, name))
	return string(text)
}

func TestSuccessWaitsForBackgroundWork(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"run", "once", "cron --one-host", "cron --one-host --once-per month"} {
		t.Run(command, func(t *testing.T) {
			e := newFileEnv(t)
			p := e.start(append(strings.Fields(command+" L -- bash -c"), slowUpload)...)
			p.waitForOutput("waiting for background processes")
			e.start("ls").wantExit(0, "L")

			must(t, os.WriteFile(filepath.Join(e.dir, "finish"), nil, 0o600))
			p.wantExit(0)
			if uploaded := e.read("uploaded"); uploaded != "dump\n" {
				t.Errorf("uploaded %q", uploaded)
			}
		})
	}
}

func TestInterruptedBackgroundWorkIsNoSuccess(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"cron --one-host", "cron --one-host --once-per month"} {
		t.Run(command, func(t *testing.T) {
			e := newFileEnv(t)
			args := strings.Fields(command + " L -- bash -c")
			p := e.start(append(args, slowUpload)...)
			p.waitForOutput("waiting for background processes")
			must(t, p.Process.Signal(syscall.SIGTERM))
			p.wantExit(143)
			e.start("jobs", "--exit-code").wantExit(1, "failing")
			e.start(append(args, "echo again")...).wantExit(0, "again")
		})
	}
}
