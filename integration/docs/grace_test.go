package docs_test

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	// cacheURLPattern matches the URL of a store that has no grace period by default. Its group is the rest of the URL.
	cacheURLPattern = regexp.MustCompile("\\b(?:redis|valkey|redlock|memcached)s?(?:\\+\\w+)?://([^\\s'\"`)]*)")

	// templatePattern matches what follows the scheme in a description of the syntax, which nobody pastes.
	templatePattern = regexp.MustCompile(`^(\.\.\.|[.,]?)$|\[`)

	loopbackPattern = regexp.MustCompile(`^(127\.0\.0\.1|localhost)\b`)
	gracePattern    = regexp.MustCompile(`[?&]grace=(\w+)`)
	levelPattern    = regexp.MustCompile(`^(#+) `)
)

// TestProductionURLsHaveGracePeriod checks the samples that people paste into production. Without a grace period, a
// restart of Redis or memcached can give a lock to two processes.
func TestProductionURLsHaveGracePeriod(t *testing.T) {
	files := readFiles(t, ".md")
	for _, extension := range []string{".go", ".env", ".service", ".yaml", ".properties"} {
		maps.Copy(files, readFiles(t, extension))
	}
	for name, text := range files {
		isProgram := strings.HasPrefix(name, "cmd/") || strings.HasPrefix(name, "examples/")
		isSample := path.Ext(name) == ".md" || strings.HasPrefix(name, "deploy/") || isProgram
		if !isSample || strings.HasSuffix(name, "_test.go") {
			continue
		}
		for _, url := range urlsWithoutGrace(name, text) {
			t.Errorf("%s: add grace=30s to %s", name, url)
		}
	}
}

func TestEveryLanguagesChecklistMakesRedisSafe(t *testing.T) {
	for _, name := range []string{
		"docs/go.md", "clients/python/README.md", "clients/node/README.md", "clients/java/README.md",
		"clients/spring-boot-starter/README.md", "clients/php/README.md",
	} {
		_, checklist, _ := strings.Cut(readFile(t, name), "\n## Production\n")
		checklist, _, _ = strings.Cut(checklist, "\n#")
		for _, setting := range []string{"grace=30s", "noeviction"} {
			if !strings.Contains(checklist, setting) {
				t.Errorf("%s: the checklist under Production lacks %s", name, setting)
			}
		}
	}
}

func TestURLsWithoutGrace(t *testing.T) {
	const local = "redis://127.0.0.1:6379"
	for _, test := range []struct {
		name, text string
		want       []string
	}{
		{"README.md", "HOLDFAST_STORE=redis://locks.internal", []string{"redis://locks.internal"}},
		{"README.md", "`rediss+cluster://:P@h?grace=0`", []string{"rediss+cluster://:P@h?grace=0"}},
		{"README.md", "'redis://h?tls=true&grace=30s'", nil},
		{"README.md", "redis://HOST[:6379], `redis://...` or `rediss://`", nil},
		{"README.md", "## Quick start\n" + local, nil},
		{"README.md", "## Production\n```sh\n# comment\n```\n### Metrics\n" + local, []string{local}},
		{"README.md", "## Production\n## Reference\n" + local, nil},
		{"deploy/holdfastd.service", "# For example: " + local, []string{local}},
	} {
		if got := urlsWithoutGrace(test.name, test.text); !slices.Equal(got, test.want) {
			t.Errorf("%q: got %q, want %q", test.text, got, test.want)
		}
	}
}

// urlsWithoutGrace returns the URLs in a file that need a grace period and have none. A URL on loopback is for trying
// Holdfast out, and needs one only in a file or a section that is about production.
func urlsWithoutGrace(name, text string) []string {
	isProductionFile := strings.HasPrefix(name, "deploy/") || name == "docs/guides/migrating.md"
	productionLevel := 0 // the level of the enclosing heading about production, if there is one
	inCode := false
	var urls []string
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			inCode = !inCode
		}
		if heading := levelPattern.FindStringSubmatch(line); heading != nil && !inCode {
			level := len(heading[1])
			if level <= productionLevel {
				productionLevel = 0
			}
			if productionLevel == 0 && strings.Contains(strings.ToLower(line), "production") {
				productionLevel = level
			}
		}
		for _, match := range cacheURLPattern.FindAllStringSubmatch(line, -1) {
			url, rest := match[0], match[1]
			isTrial := loopbackPattern.MatchString(rest) && !isProductionFile && productionLevel == 0
			if !isTrial && !templatePattern.MatchString(rest) && !hasGrace(url) {
				urls = append(urls, url)
			}
		}
	}
	return urls
}

func hasGrace(url string) bool {
	match := gracePattern.FindStringSubmatch(url)
	if match == nil {
		return false
	}
	grace, err := time.ParseDuration(match[1])
	return err == nil && grace > 0
}
