package docs_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The group of each pattern is the signature of a public method, without its modifiers.
var (
	pythonMethodPattern = regexp.MustCompile(`(?s)\n    (?:async )?def ([a-z]\w*(?:\[[^]]*\])?\(.*?\) -> .*?):\n`)
	nodeMethodPattern   = regexp.MustCompile(`(?m)^  (?:async )?([a-z]\w*(?:<T>)?\(.*\): .*?)(?:;| \{)$`)
	javaMethodPattern   = regexp.MustCompile(`(?m)^  public (?:final )?([^(){};=]+\([^)]*\))`)
	phpMethodPattern    = regexp.MustCompile(`(?m)^    public function ([a-z]\w*\([^)]*\): \S+)`)
)

func TestPythonMethodsAreDocumented(t *testing.T) {
	const dir = "clients/python/src/holdfast/"
	methods := func(file, class string) []string {
		source := regexp.MustCompile(`@property\n +def`).ReplaceAllString(readFile(t, dir+file), "property")
		return submatches(pythonMethodPattern, findBlock(t, source, `\nclass `+class+`\b(.*?)(?:\n\n\n|$)`))
	}
	client := methods("_sync.py", "Client")
	lease := slices.Concat(methods("_sync.py", "Lease"), methods("_lease.py", "BaseLease"))
	wantMethods(t, "clients/python/reference.md", client, lease)

	// The page says that AsyncClient has the same methods.
	if names, want := methodNames(methods("_async.py", "AsyncClient")), methodNames(client); !slices.Equal(names, want) {
		t.Errorf("AsyncClient has the methods %q, want %q", names, want)
	}
}

func TestNodeMethodsAreDocumented(t *testing.T) {
	methods := func(file, declaration string) []string {
		block := findBlock(t, readFile(t, "clients/node/src/"+file), `\nexport `+declaration+` (.*?)\n}`)
		isImplementation := func(signature string) bool { return strings.Contains(signature, "...args") } // of overloads
		return slices.DeleteFunc(submatches(nodeMethodPattern, block), isImplementation)
	}
	lease := slices.Concat(methods("types.ts", "interface Releasable"), methods("types.ts", "interface Lease"))
	wantMethods(t, "clients/node/reference.md", methods("client.ts", "class Client"), lease)
}

func TestJavaMethodsAreDocumented(t *testing.T) {
	methods := func(class string) []string {
		source := readFile(t, "clients/java/src/main/java/io/github/holdfastgo/"+class+".java")
		return submatches(javaMethodPattern, source)
	}
	wantMethods(t, "clients/java/reference.md", methods("HoldfastClient"), methods("Lease"))
}

func TestPHPMethodsAreDocumented(t *testing.T) {
	internal := regexp.MustCompile(`(?s)@internal .*?public function`)
	methods := func(class string) []string {
		source := internal.ReplaceAllString(readFile(t, "clients/php/src/"+class+".php"), "")
		return submatches(phpMethodPattern, source)
	}
	wantMethods(t, "clients/php/reference.md", methods("Client"), methods("Lease"))
}

// findBlock returns the group of the pattern's first match.
func findBlock(t *testing.T, text, pattern string) string {
	t.Helper()
	match := regexp.MustCompile("(?s)" + pattern).FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("found no match of %q", pattern)
	}
	return match[1]
}

func methodNames(signatures []string) (names []string) {
	for _, signature := range signatures {
		name, _, _ := strings.Cut(signature, "(")
		names = append(names, name)
	}
	return names
}

// listedSignaturePattern matches a line of a list that has nothing but a signature and a line break.
var listedSignaturePattern = regexp.MustCompile("(?m)^[- ] `([^`]+)`\\\\$")

// wantMethods checks that the page's section "Methods" lists exactly the given signatures.
func wantMethods(t *testing.T, page string, client, lease []string) {
	t.Helper()
	section := findBlock(t, readFile(t, page), `\n## Methods\n(.*?)(?:\n## |$)`)
	clientPart, leasePart, _ := strings.Cut(section, "\n### Methods of a lease\n")
	for part, declared := range map[string][]string{clientPart: client, leasePart: lease} {
		if len(declared) == 0 {
			t.Fatalf("%s: found no methods in the source", page)
		}
		listed := submatches(listedSignaturePattern, part)
		for _, signature := range declared {
			signature = onOneLine(signature)
			i := slices.Index(listed, signature)
			if i < 0 {
				t.Errorf("%s does not list %s", page, signature)
				continue
			}
			listed = slices.Delete(listed, i, i+1)
		}
		for _, signature := range listed {
			t.Errorf("%s lists %s, which is not in the source", page, signature)
		}
	}
}

// clutter removes what a caller does not write, and what a formatter adds to a signature of several lines.
var clutter = strings.NewReplacer(
	"( self, ", "(", "(self, ", "(", "(self)", "()", `#[\SensitiveParameter] `, "", "( ", "(", ", )", ")", " )", ")",
)

func onOneLine(signature string) string {
	return clutter.Replace(strings.Join(strings.Fields(signature), " "))
}
