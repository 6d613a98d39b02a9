package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDamagedVariableIsRefusedByName(t *testing.T) {
	dir := t.TempDir()
	data := filepath.Join(dir, "data")
	for name, values := range map[string][]string{
		"HOLDFASTD_DATA":  {data + "\r", data + " ", `"` + data + `"`, data + " # locks", "~/data"},
		"HOLDFASTD_STORE": {"redis://:secret@localhost\r", `"memory://"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(dir)
			for _, value := range values {
				t.Setenv(name, value)
				wantStartupError(t, name)
			}
		})
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("the directory contains %v, error %v", entries, err)
	}
}

func TestMissingStoreIsRefused(t *testing.T) {
	t.Parallel()
	cmd := daemonCommand(t.Context(), "--listen", "127.0.0.1:0")
	cmd.Env = append(cmd.Env, "HOLDFAST_STORE=redis://:secret@127.0.0.1")
	output, err := cmd.CombinedOutput()
	text := string(output)
	if err == nil || !strings.Contains(text, "HOLDFASTD_STORE") || !strings.Contains(text, "--data DIRECTORY") {
		t.Errorf("holdfastd: %v: %s", err, text)
	}
}

func TestSnapshotNeedsASource(t *testing.T) {
	t.Parallel()
	output, err := daemonCommand(t.Context(), "snapshot", filepath.Join(t.TempDir(), "snapshot")).CombinedOutput()
	if err == nil || !strings.Contains(string(output), "no daemon is named") {
		t.Errorf("holdfastd snapshot: %v: %s", err, output)
	}
}

// A client library of an earlier release starts the daemon in this way.
func TestStdioNamesTheHelperProgram(t *testing.T) {
	wantStartupError(t, "the helper process of a client library is the program holdfast,", "--stdio")
}
