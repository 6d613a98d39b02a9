package docs_test

import (
	"maps"
	"path"
	"regexp"
	"strings"
	"testing"
)

// needlessParameter matches a URL that turns off a protection, or that repeats the default grace period.
var needlessParameter = regexp.MustCompile("\\w+://[^\\s'\"`]*[?&](grace=(0|30s)\\b|accept=)[^\\s'\"`]*")

// TestSamplesHaveSafeDefaults checks the URLs that people paste into production.
func TestSamplesHaveSafeDefaults(t *testing.T) {
	files := readFiles(t, ".md")
	for _, extension := range []string{".go", ".env", ".service", ".yaml", ".properties"} {
		maps.Copy(files, readFiles(t, extension))
	}
	delete(files, "CONTRIBUTING.md")        // its store is only for Holdfast's own tests
	delete(files, "docs/guides/testing.md") // gives the URL of a throwaway server, and says that it is unsafe
	for name, text := range files {
		isProgram := strings.HasPrefix(name, "cmd/") || strings.HasPrefix(name, "examples/")
		isSample := path.Ext(name) == ".md" || strings.HasPrefix(name, "deploy/") || isProgram
		if !isSample || strings.HasSuffix(name, "_test.go") {
			continue
		}
		if url := needlessParameter.FindString(text); url != "" {
			t.Errorf("%s: remove the parameter from %s", name, url)
		}
	}
}
