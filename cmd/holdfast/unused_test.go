package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// testUnusedStore checks that the commands that acquire nothing fail on a store that has never been used.
func testUnusedStore(e *env) {
	e.Helper()
	// Each command also shows that those before it have created nothing.
	for _, command := range []string{
		"ls", "show L", "watch", "jobs", "break L --token 1", "once --forget k", "once --list", "once --show k",
		"purge --all", "ls",
	} {
		e.start(strings.Fields(command)...).wantExit(exitUnavailable, "Holdfast has not been used in")
	}
}

func TestUnusedDirectory(t *testing.T) {
	e := newFileEnv(t)
	e.store = "file://" + filepath.Join(e.dir, "typo")
	testUnusedStore(e)

	e.store = "file://" + e.dir
	for _, command := range []string{"ls", "show L", "jobs"} {
		e.start(strings.Fields(command)...).wantExit(0)
	}
	if entries, err := os.ReadDir(e.dir); err != nil || len(entries) > 0 {
		t.Errorf("the directory contains %v, error %v", entries, err)
	}
}
