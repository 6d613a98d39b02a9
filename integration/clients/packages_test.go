//go:build integration

package clients_test

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
)

// packWithCLI returns a directory with the packages of a client and of the CLI. They are packed as by
// "make snapshot", but without notices. The program is a script that runs the CLI that the tests have already built,
// because compressing that would take most of the test's time.
func packWithCLI(t *testing.T, client, format string) (dir string) {
	t.Helper()
	python, err := testserver.All.Tool("python-dev/bin/python") // the system's may lack pip
	must(t, err)
	dir = t.TempDir()
	must(t, run(checkout, python, "scripts/pack", client, dir))
	program := filepath.Join(t.TempDir(), "holdfast")
	must(t, os.WriteFile(program, []byte("#!/bin/sh\nexec '"+buildDir+`/holdfast' "$@"`), 0o644))
	must(t, run(checkout, python, "scripts/pack", format, dir, "linux_"+runtime.GOARCH, program, os.DevNull))
	return dir
}

// decoyCLI returns a directory with a holdfast that fails. A client must prefer the packaged one.
func decoyCLI(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	must(t, os.Symlink("/bin/false", filepath.Join(dir, "holdfast")))
	return dir
}
