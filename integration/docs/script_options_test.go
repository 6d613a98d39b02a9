package docs_test

import (
	"regexp"
	"slices"
	"testing"
)

func TestPythonOptionsAreDocumented(t *testing.T) {
	const page, dir = "clients/python/reference.md", "clients/python/src/holdfast/"
	fields := func(class string) []string {
		return declaredNames(t, dir+"_options.py", `class `+class+`\((.*?)\n\n\n`, `(?m)^    (\w+): `)
	}
	holder, wait := fields("_HolderOptions"), fields("_WaitOptions")
	wantOptionTable(t, page, slices.Concat(holder, wait, fields("LockOptions")))
	wantOptionTable(t, page, slices.Concat(holder, wait, fields("OnceOptions")))
	wantOptionTable(t, page, slices.Concat(holder, fields("JobOptions")))
	wantOptionTable(t, page, declaredNames(t, dir+"_base.py", `class BaseClient.*?def __init__\((.*?)\) ->`, `(\w+): `))
}

func TestNodeOptionsAreDocumented(t *testing.T) {
	const page = "clients/node/reference.md"
	fields := func(name string) []string {
		// An interface declares a field on a line of its own, or picks it from another interface.
		const field = `(?m)(?:^  |Pick<\w+, ")(\w+)`
		return declaredNames(t, "clients/node/src/types.ts", `interface `+name+` (.*?)\n}`, field)
	}
	wantOptionTable(t, page, fields("ClientOptions"))
	for _, name := range []string{"LockOptions", "JobOptions", "PeriodOptions", "OnceOptions"} {
		wantOptionTable(t, page, slices.Concat(fields("CommonOptions"), fields(name)))
	}
}

func TestPHPOptionsAreDocumented(t *testing.T) {
	isPositional := func(name string) bool { return name == "name" || name == "key" || name == "work" }
	for _, method := range []string{"__construct", "acquire", "runJob", "once"} {
		parameters := declaredNames(t, "clients/php/src/Client.php", `public function `+method+`\((.*?)\)`, `\$(\w+)`)
		wantOptionTable(t, "clients/php/reference.md", slices.DeleteFunc(parameters, isPositional))
	}
}

// declaredNames finds a declaration in a source file, and returns the names in it. Each pattern has one group.
func declaredNames(t *testing.T, file, declarationPattern, namePattern string) []string {
	t.Helper()
	declaration := regexp.MustCompile("(?s)" + declarationPattern).FindStringSubmatch(readFile(t, file))
	if declaration == nil {
		t.Fatalf("%s has no match of %q", file, declarationPattern)
	}
	return submatches(regexp.MustCompile(namePattern), declaration[1])
}
