package docs_test

import (
	"io/fs"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/jobs"
	"github.com/holdfast-go/holdfast/once"
)

// goOptionPattern matches the declaration of a function that returns an option. Its group is the function's name.
var goOptionPattern = regexp.MustCompile(`(?m)^func ([A-Z]\w*)\(.*\) AcquireOption`)

func TestGoOptionsAreDocumented(t *testing.T) {
	var functions []string
	for name, source := range readFiles(t, ".go") {
		if !strings.Contains(name, "/") {
			functions = append(functions, submatches(goOptionPattern, source)...)
		}
	}
	wantOptionTable(t, "docs/go/reference.md", functions)
	for _, options := range []any{holdfast.Options{}, jobs.Schedule{}, once.Runner{}} {
		var fields []string
		for field := range reflect.TypeOf(options).Fields() {
			if field.IsExported() {
				fields = append(fields, field.Name)
			}
		}
		wantOptionTable(t, "docs/go/reference.md", fields)
	}
}

var (
	optionsSectionPattern = regexp.MustCompile(`(?s)\n## Options\n(.*?)(?:\n## |$)`)
	firstCellPattern      = regexp.MustCompile(`(?m)^\|([^|]*)\|`)
	quotedNamePattern     = regexp.MustCompile("`([\\w.-]+)[^`]*`")
)

// wantOptionTable checks that one table in the page's section "Options" has all of the names in its first column.
func wantOptionTable(t *testing.T, page string, names []string) {
	t.Helper()
	if len(names) == 0 {
		t.Fatalf("%s: found no options in the source", page)
	}
	section := strings.Join(submatches(optionsSectionPattern, readFile(t, page)), "")
	fewestMissing := names
	for table := range strings.SplitSeq(section, "\n\n") {
		firstColumn := strings.Join(submatches(firstCellPattern, table), " ")
		listed := submatches(quotedNamePattern, firstColumn)
		missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(listed, name) })
		if len(missing) < len(fewestMissing) {
			fewestMissing = missing
		}
	}
	if len(fewestMissing) > 0 {
		t.Errorf("%s: the table of the options %q lacks %q", page, names, fewestMissing)
	}
}

// submatches returns the first group of each match.
func submatches(pattern *regexp.Regexp, text string) []string {
	var groups []string
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	data, err := fs.ReadFile(repository, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
