package docs_test

import (
	"regexp"
	"strings"
	"testing"
)

func TestTroubleshootingNamesEveryErrorClass(t *testing.T) {
	page := readFile(t, "docs/guides/troubleshooting.md")
	for _, language := range []struct{ extension, path, class string }{
		{".py", "/src/holdfast/__init__.py", `"(\w+Error)"`},
		{".ts", "/node/src/", `export class (\w+Error)\b`},
		{".php", "/php/src/", `class (\w+Exception)\b`},
		{".java", "/src/main/", `public (?:\w+ )*class (\w+Exception)\b`}, // includes the Spring Boot starter
	} {
		pattern := regexp.MustCompile(language.class)
		var classes []string
		for name, source := range readFiles(t, language.extension) {
			if strings.HasPrefix(name, "clients/") && strings.Contains(name, language.path) {
				classes = append(classes, submatches(pattern, source)...)
			}
		}
		if len(classes) == 0 {
			t.Errorf("found no error classes in the %s files", language.extension)
		}
		for _, class := range classes {
			if !strings.Contains(page, "`"+class+"`") {
				t.Errorf("the page does not mention %s, from a %s file", class, language.extension)
			}
		}
	}
}
