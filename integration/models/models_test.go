//go:build integration

// Package models checks the Promela models of the failover protocols with Spin (https://spinroot.com).
package models

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/testserver"
	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// configuration matches a line of a model's opening comment: the verdict, a description and any macro definitions.
var configuration = regexp.MustCompile(`(?m)^ \*   (safe|unsafe): +(.+?)(?:  +([A-Z].*))?$`)

func TestModels(t *testing.T) {
	models, err := filepath.Glob("*.pml")
	if err != nil || len(models) == 0 {
		t.Fatalf("found no models: %v", err)
	}
	for _, path := range models {
		model := filepath.Base(path)
		if model == "common.pml" {
			continue
		}
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		configurations := configuration.FindAllStringSubmatch(string(source), -1)
		if len(configurations) == 0 || len(configurations) != strings.Count(string(source), "safe:") {
			t.Fatalf("%s has no configurations, or one that is malformed", model)
		}
		for _, c := range configurations {
			t.Run(model+"/"+c[2], func(t *testing.T) {
				// No change to the code affects a model, so CI checks only the smallest, to keep this test working.
				if model != "sql.pml" {
					tier.Long(t)
				}
				t.Parallel()
				output := verify(t, model, strings.Fields(c[3]), maxDepth)
				if got := verdict(output); got != c[1] {
					t.Errorf("the model is %s, want %s:\n%s", got, c[1], output)
				}
			})
		}
	}
}

func TestTruncatedSearchIsInconclusive(t *testing.T) {
	output := verify(t, "sql.pml", nil, "5")
	if got := verdict(output); got != "inconclusive" {
		t.Errorf("the model is %s, want inconclusive:\n%s", got, output)
	}
}

const maxDepth = "200000"

// verify generates, compiles and runs the verifier for a model, and returns its output.
func verify(t *testing.T, model string, macros []string, depth string) string {
	t.Helper()
	dir := t.TempDir() // Spin writes its files beside the model
	if err := os.CopyFS(dir, os.DirFS(".")); err != nil {
		t.Fatal(err)
	}
	run := func(program string, args ...string) string {
		cmd := testserver.All.Command(program, args...)
		cmd.Dir = dir
		output, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v\n%s", cmd, err, output)
		}
		return string(output)
	}
	var flags []string
	for _, macro := range macros {
		flags = append(flags, "-D"+macro)
	}
	run("spin", append(flags, "-a", model)...)
	run("gcc", "-w", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=1024", "-o", "pan", "pan.c")
	return run(filepath.Join(dir, "pan"), "-n", "-w21", "-m"+depth)
}

// verdict interprets the verifier's output. Spin also reports no errors when it has run out of depth or memory, and
// reports a mistake in the model, such as an invalid array index, as a violated assertion.
func verdict(output string) string {
	truncated := strings.Contains(output, "depth too small") || strings.Contains(output, "Search not completed")
	switch {
	case strings.Contains(output, "assertion violated (holders<=1)"):
		return "unsafe"
	case strings.Contains(output, "errors: 0") && !truncated:
		return "safe"
	}
	return "inconclusive"
}
