package docs_test

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var firstPages = []string{
	"docs/go.md", "clients/python/README.md", "clients/node/README.md", "clients/java/README.md",
	"clients/spring-boot-starter/README.md", "clients/php/README.md",
}

// A reader gets from the README to a language's page, and from the table that opens it to code.
func TestTasksAreTwoLinksAway(t *testing.T) {
	fromReadme := submatches(linkPattern, readFile(t, "README.md"))
	for _, name := range firstPages {
		if !slices.Contains(fromReadme, name) {
			t.Errorf("the README does not link to %s", name)
		}
		opening, _, _ := strings.Cut(readFile(t, name), "\n## ")
		for _, task := range []string{"Take a lock", "Run a scheduled job", "Make an endpoint", "Write a consumer"} {
			row := regexp.MustCompile(`(?m)^\| ` + task + `.*`).FindString(opening)
			links := submatches(linkPattern, row)
			if len(links) == 0 {
				t.Errorf("%s does not open with a link for %q", name, task)
			}
			for _, link := range links {
				if !strings.Contains(linkedText(t, name, link), "```") {
					t.Errorf("%s: %s leads to no code", name, link)
				}
			}
		}
	}
}

// linkedText returns the section that a link on a page leads to, or the whole page if the link has no anchor.
func linkedText(t *testing.T, from, link string) string {
	t.Helper()
	file, anchor, _ := strings.Cut(link, "#")
	target := from
	if file != "" {
		target = path.Join(path.Dir(from), file)
	}
	page := readFile(t, target)
	if anchor == "" {
		return page
	}
	for section := range strings.SplitSeq(strings.ReplaceAll(page, "\n##", "\x00##"), "\x00") {
		if hasAnchor(section, anchor) {
			return section
		}
	}
	return ""
}
