//go:build unix

package testserver_test

import (
	"errors"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-go/holdfast/internal/testserver"
)

func TestStartAfterExit(t *testing.T) {
	p := &testserver.Process{Log: filepath.Join(t.TempDir(), "log")}
	defer p.Kill()
	for range 2 {
		if err := p.Start(exec.CommandContext(t.Context(), "true")); err != nil {
			t.Fatal(err)
		}
		if err := testserver.WaitFor("the process to exit", func() bool { return p.Signal(0) != nil }); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Start(exec.CommandContext(t.Context(), "sleep", "300")); err != nil {
		t.Fatal(err)
	}
	if err := p.WaitReady(func() bool { return true }); errors.Is(err, testserver.ErrExited) {
		t.Errorf("the process was not restarted: %v", err)
	}
}
