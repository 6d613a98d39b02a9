package docs_test

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

const preludeFile = "testdata/prelude.go"

var (
	snippetPattern   = regexp.MustCompile("(?s)```go\n(.*?)```")
	savedFilePattern = regexp.MustCompile("(?s)`(\\w+\\.go)`:\n\n```go\n(.*?)```")
	frameworkPattern = regexp.MustCompile(`\b(gin|echo|fiber|pb)\.[A-Z]`)
	unusedPattern    = regexp.MustCompile(`(declared|imported.*) and not used`)
)

// TestSnippets type-checks every Go code block. A block is a complete file, a list of declarations, or the body of a
// function that returns an error. A complete file can use the page's earlier files, and the other two kinds can use the
// imports and variables in the prelude.
//
// It leaves out the blocks for web frameworks and gRPC, which are slow to compile. Package frameworks runs those for
// Gin and Echo.
func TestSnippets(t *testing.T) {
	prelude, err := os.ReadFile(preludeFile)
	if err != nil {
		t.Fatal(err)
	}
	fset := token.NewFileSet()
	packages := newImporter(t, fset)
	for name, page := range readFiles(t, ".md") {
		var pageFiles []*ast.File
		for _, match := range snippetPattern.FindAllStringSubmatchIndex(page, -1) {
			if frameworkPattern.MatchString(page[match[2]:match[3]]) {
				continue
			}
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
			files := []*ast.File{file}
			if !isFragment {
				pageFiles = append(pageFiles, file)
				files = pageFiles
			}
			_, _ = config.Check(name, fset, files, nil)
		}
	}
}

// TestGoPageTest runs the test that Go's page shows, on the files that the page has its reader save.
func TestGoPageTest(t *testing.T) {
	tier.Slow(t)
	page, err := fs.ReadFile(repository, "docs/go.md")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	args := []string{"test", "-v", "-vet=off"}
	for _, match := range savedFilePattern.FindAllSubmatch(page, -1) {
		path := filepath.Join(dir, string(match[1]))
		if err := os.WriteFile(path, match[2], 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, path)
	}
	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil || !bytes.Contains(output, []byte("--- PASS")) {
		t.Errorf("go test: %v\n%s", err, output)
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
