package docs_test

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

const preludeFile = "testdata/prelude.go"

var (
	snippetPattern = regexp.MustCompile("(?s)```go\n(.*?)```")
	unusedPattern  = regexp.MustCompile(`(declared|imported.*) and not used`)
)

// TestSnippets type-checks every Go code block. A block is a complete file, a list of declarations, or the body of a
// function that returns an error. The last two kinds can use the imports and variables in the prelude.
func TestSnippets(t *testing.T) {
	prelude, err := os.ReadFile(preludeFile)
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	packages := newImporter(t, fset)
	for name, page := range readFiles(t, ".md") {
		for _, match := range snippetPattern.FindAllStringSubmatchIndex(page, -1) {
			line := 1 + strings.Count(page[:match[2]], "\n")
			code := fmt.Sprintf("\n//line %s:%d\n%s", name, line, page[match[2]:match[3]])
			file, err := parser.ParseFile(fset, "", code, 0)
			isFragment := err != nil
			if isFragment {
				file, err = parser.ParseFile(fset, "", string(prelude)+code, 0)
			}
			if err != nil {
				file, err = parser.ParseFile(fset, "", string(prelude)+"func _() error {"+code+"return nil }", 0)
			}
			if err != nil {
				t.Error(err)
				continue
			}
			config := types.Config{Importer: packages, Error: func(err error) {
				if !isFragment || !unusedPattern.MatchString(err.Error()) {
					t.Error(err)
				}
			}}
			_, _ = config.Check(name, fset, []*ast.File{file}, nil)
		}
	}
}

// newImporter builds the packages that the prelude depends on and returns an importer for them.
func newImporter(t *testing.T, fset *token.FileSet) types.Importer {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-e", "-export", "-deps",
		"-f", "{{.ImportPath}}={{.Export}}", preludeFile)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	exports := map[string]string{}
	for line := range strings.SplitSeq(string(out), "\n") {
		path, file, _ := strings.Cut(line, "=")
		exports[path] = file
	}
	return importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
}
