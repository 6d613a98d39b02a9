package main

import (
	"os/exec"
	"strings"
	"testing"
)

func TestHelperProcess(t *testing.T) {
	t.Parallel()
	for input, want := range map[string]struct {
		status int
		output string
	}{
		"":           {0, `{"event":"ping"}`},
		"not JSON\n": {1, "holdfast: malformed message from the client"},
	} {
		helper := exec.CommandContext(t.Context(), binary, "--stdio")
		helper.Stdin = strings.NewReader(input)
		output, err := helper.CombinedOutput()
		if helper.ProcessState.ExitCode() != want.status || !strings.Contains(string(output), want.output) {
			t.Errorf("input %q: %v: %s; want %+v", input, err, output, want)
		}
	}
}
