package main

import (
	"strings"
	"testing"
)

func TestEmbeddedStoreRefusesEnforcedFIPS(t *testing.T) {
	t.Setenv("GODEBUG", "fips140=only")
	const remedy = "use fips140=on"
	wantStartupError(t, remedy, "--data", t.TempDir())

	output, err := daemonCommand(t.Context(), "recover", "--from", t.TempDir(), "--data", t.TempDir()).CombinedOutput()
	if err == nil || !strings.Contains(string(output), remedy) {
		t.Errorf("holdfastd recover: %v: %s", err, output)
	}
}
