//go:build unix

package main

import (
	"bufio"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/examples/internal/exampletest"
)

func TestMain(m *testing.M) { exampletest.Main(m, main) }

func TestLeaderResignsOnSIGTERM(t *testing.T) {
	cmd := exampletest.Command(t, "-dir", t.TempDir())
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "leading") {
			break
		}
	}
	exampletest.Terminate(t, cmd)
	if !cmd.ProcessState.Success() {
		t.Errorf("the leader ended with %v, want success", cmd.ProcessState)
	}
}
