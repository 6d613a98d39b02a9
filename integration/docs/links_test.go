// Package docs_test checks the links and Go snippets in the repository's Markdown files, and the links in doc comments.
package docs_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var repository = os.DirFS("../..")

var (
	codePattern        = regexp.MustCompile("(?s)```.*?```|`[^`\n]*`")
	linkPattern        = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	headingPattern     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuationPattern = regexp.MustCompile(`[^\pL\pN _-]`)
)

// ignoredDirs contain installed or generated files.
var ignoredDirs = []string{".git", ".tools", "build", "node_modules", "vendor"}

// readFiles returns the contents of all files with the given extension, keyed by their path in the repository.
func readFiles(t *testing.T, extension string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(ignoredDirs, entry.Name()):
			return fs.SkipDir
		case path.Ext(name) != extension:
			return nil
		}
		data, err := fs.ReadFile(repository, name)
		files[name] = string(data)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// hasAnchor reports whether the page has a heading with the given anchor, as GitHub generates it.
func hasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(headingPattern.FindAllStringSubmatch(page, -1), func(heading []string) bool {
		return strings.ReplaceAll(punctuationPattern.ReplaceAllString(strings.ToLower(heading[1]), ""), " ", "-") == anchor
	})
}

func TestLinks(t *testing.T) {
	pages, linked := readFiles(t, ".md"), map[string]bool{}
	for name, page := range pages {
		for _, link := range linkPattern.FindAllStringSubmatch(codePattern.ReplaceAllString(page, ""), -1) {
			if strings.Contains(link[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(link[1], "#")
			target := name
			if file != "" {
				target = path.Join(path.Dir(name), file)
				linked[target] = true
			}
			if _, err := fs.Stat(repository, target); err != nil || anchor != "" && !hasAnchor(pages[target], anchor) {
				t.Errorf("%s: broken link to %s", name, link[1])
			}
		}
	}
	for name := range pages {
		if strings.HasPrefix(name, "docs/") && !linked[name] {
			t.Errorf("no page links to %s", name)
		}
	}
}
