//go:build integration

package clients_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// skippedCase matches the element that marks a skip in a JUnit XML report, and the preceding tag, which names the test.
var skippedCase = regexp.MustCompile(`<[^<]*<skipped\b[^>]*>`)

// expectNoSkips checks the JUnit XML reports that match the pattern. A client's own test skips itself if it lacks a
// server or a framework. The harness provides all of them, so here that is a failure.
func expectNoSkips(t *testing.T, pattern string) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	must(t, err)
	cases := 0
	for _, path := range paths {
		report, err := os.ReadFile(path)
		must(t, err)
		cases += strings.Count(string(report), "<testcase ")
		for _, skipped := range skippedCase.FindAll(report, -1) {
			t.Errorf("a test was skipped: %s", skipped)
		}
	}
	if cases == 0 {
		t.Errorf("no test is reported in %s", pattern)
	}
}
