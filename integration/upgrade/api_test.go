//go:build upgrade && linux

package upgrade_test

import (
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	apidiff = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261121134650-e1094eeca1b5"
	module  = "github.com/holdfast-go/holdfast"
)

// Matches of apidiff's report. A symbol is like "./store/pglock.Schema" or "(*Client).Close".
var (
	removedPackage = regexp.MustCompile(`^- package ` + module + `/(\S+): removed`)
	changedSymbol  = regexp.MustCompile(`^- (?:\./([\w/]+)\.)?([\w.()*]+)`)
	unreleased     = regexp.MustCompile(`^(bench|examples|integration|scripts)(/|$)`)
)

func TestChangelogNamesIncompatibleChanges(t *testing.T) {
	root, dir := checkoutRoot(t), t.TempDir()
	before, after := filepath.Join(dir, "before"), filepath.Join(dir, "after")
	runTool(t, extractCommit(t), "go", "run", apidiff, "-m", "-w", before, module)
	runTool(t, root, "go", "run", apidiff, "-m", "-w", after, module)
	diff := runTool(t, root, "git", "diff", *from, "--", "CHANGELOG.md")
	news := strings.Join(regexp.MustCompile(`(?m)^\+.*`).FindAllString(diff, -1), "\n")

	for change := range strings.Lines(runTool(t, root, "go", "run", apidiff, "-m", "-incompatible", before, after)) {
		for _, word := range wordsFor(change) {
			if !regexp.MustCompile("`[^`]*\\b" + regexp.QuoteMeta(word) + "\\b[^`]*`").MatchString(news) {
				t.Errorf("the changelog does not mention %s\n%s", word, change)
			}
		}
	}
}

// wordsFor returns what the changelog must have in code font for one line of apidiff's report.
func wordsFor(change string) []string {
	if m := removedPackage.FindStringSubmatch(change); m != nil {
		if unreleased.MatchString(m[1]) {
			return nil
		}
		return []string{m[1]}
	}
	m := changedSymbol.FindStringSubmatch(change)
	if m == nil {
		return []string{change} // a line of an unknown form must not pass
	}
	pkg, symbol := m[1], strings.NewReplacer("(", "", ")", "", "*", "").Replace(m[2])
	switch {
	case unreleased.MatchString(pkg), strings.Contains(symbol, ".Internal"):
		return nil
	case pkg == "":
		return []string{symbol}
	}
	return []string{path.Base(pkg), symbol}
}
