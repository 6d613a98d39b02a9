package docs_test

import (
	"cmp"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"strings"
	"testing"
)

const modulePath = "github.com/holdfast-go/holdfast"

// docLinkPattern matches a link to an exported name. Its groups are the package, the name, and a method or field.
var docLinkPattern = regexp.MustCompile(`[\s(]\[\*?(?:([a-z][\w./-]*)\.)?([A-Z]\w*)(?:\.([A-Z]\w*))?\]`)

// TestDocLinks checks that the links in Go comments resolve, as far as they lead to this repository. A link to a field
// of an alias does not, for example, and neither does one to a package that is not imported.
func TestDocLinks(t *testing.T) {
	fset := token.NewFileSet()
	files := parsePackages(t, fset)
	packages := map[string]*doc.Package{}
	for importPath := range files {
		p, err := doc.NewFromFiles(fset, files[importPath], importPath, doc.AllDecls|doc.PreserveAST)
		if err != nil {
			t.Fatal(err)
		}
		packages[importPath] = p
	}

	resolves := func(from *doc.Package, packageName, name, member string) bool {
		target := from
		if packageName != "" {
			importPath, imported := from.Parser().LookupPackage(packageName)
			if !imported {
				importPath = packageName
			}
			target = packages[cmp.Or(importPath, from.ImportPath)]
			if target == nil {
				return imported || !isPackageName(packages, packageName) // it is not ours
			}
		}
		if member == "" {
			return target.Parser().LookupSym("", name)
		}
		return target.Parser().LookupSym(name, member)
	}
	for importPath, p := range packages {
		for _, file := range files[importPath] {
			for _, comment := range file.Comments {
				for _, link := range docLinkPattern.FindAllStringSubmatch(" "+comment.Text(), -1) {
					text := link[0][1:]
					hasURL := strings.Contains(comment.Text(), text+": https://")
					if !hasURL && !resolves(p, link[1], link[2], link[3]) {
						t.Errorf("%v: broken link %s", fset.Position(comment.Pos()), text)
					}
				}
			}
		}
	}
}

func isPackageName(packages map[string]*doc.Package, name string) bool {
	for _, p := range packages {
		if p.Name == name {
			return true
		}
	}
	return false
}

// parsePackages returns the files of the packages that users can import, apart from tests, by import path.
func parsePackages(t *testing.T, fset *token.FileSet) map[string][]*ast.File {
	t.Helper()
	files := map[string][]*ast.File{}
	for name, source := range readFiles(t, ".go") {
		if strings.HasSuffix(name, "_test.go") || strings.Contains(name, "internal/") {
			continue
		}
		file, err := parser.ParseFile(fset, name, source, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		if file.Name.Name != "main" {
			importPath := path.Join(modulePath, path.Dir(name))
			files[importPath] = append(files[importPath], file)
		}
	}
	return files
}
