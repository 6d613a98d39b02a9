package console

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// translators matches the methods that take English messages.
var translators = regexp.MustCompile(`\.(translate|sprintf|plural|markup)$`)

func TestEveryMessageIsTranslated(t *testing.T) {
	check := func(english string) {
		if chinese[english] == "" && regexp.MustCompile(`[A-Za-z]{2}`).MatchString(english) {
			t.Errorf("zh.txt has no translation of %q", english)
		}
	}
	sources, _ := filepath.Glob("*.go")
	for _, file := range sources {
		tree, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		storetest.Must(t, err)
		ast.Inspect(tree, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok {
				f := types.ExprString(call.Fun)
				for i, a := range call.Args {
					if translators.MatchString(f) && (f != "r.plural" || i != 1) {
						check(literal(a))
					}
				}
			}
			return true
		})
	}
	checkTable(&locksTable, check)
	checkTable(&runsTable, check)
	checkTable(&auditTable, check)
	checkTable(&jobsTable, check)
	for _, word := range []string{"hung", "overdue", "failing", "ok", "succeeded", "failed", "ended"} {
		check(word)
	}
	for _, state := range []string{
		"running", "interrupted", "interrupted, retryable", "running or interrupted", "done", "done, no result",
	} {
		check(state)
	}
	pages, _ := fs.Glob(files, "*.html")
	for _, file := range pages {
		text, _ := files.ReadFile(file)
		for _, m := range regexp.MustCompile(`\.T "([^"]*)"`).FindAllSubmatch(text, -1) {
			check(string(m[1]))
		}
	}
}

func checkTable[T any](t *table[T], check func(string)) {
	check(t.search)
	check(t.plural)
	for _, f := range t.filters {
		check(f.text)
	}
	for _, c := range t.columns {
		check(c.Text)
	}
}

// literal evaluates a concatenation of string literals.
func literal(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return literal(e.X) + literal(e.Y)
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	}
	return ""
}
