package console

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// translators matches the methods that take English messages.
var translators = regexp.MustCompile(`\.(translate|sprintf|plural|markup)$`)

// forEachMessage calls visit with each message that the code translates, and the number of its arguments.
func forEachMessage(t *testing.T, visit func(english string, args int)) {
	t.Helper()
	sources, _ := filepath.Glob("*.go")
	for _, file := range sources {
		tree, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		storetest.Must(t, err)
		ast.Inspect(tree, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok || file == "i18n.go" {
				return true
			}
			switch f := types.ExprString(call.Fun); translators.FindString(f) {
			case ".plural":
				visit(literal(call.Args[2]), 1)
			case ".translate":
				visit(literal(call.Args[0]), 0)
			case ".sprintf", ".markup":
				if literal(call.Args[0]) == "" {
					t.Errorf("%s: the format of %s is not a literal, so it cannot be checked", file, types.ExprString(call))
				}
				visit(literal(call.Args[0]), len(call.Args)-1)
			}
			return true
		})
	}
	check := func(english string) { visit(english, 0) }
	checkTable(&locksTable, visit)
	checkTable(&runsTable, visit)
	checkTable(&auditTable, visit)
	checkTable(&jobsTable, visit)
	for _, word := range []string{"hung", "overdue", "failing", "ok", "succeeded", "failed", "ended", "newer format"} {
		check(word)
	}
	for _, state := range []string{
		"running", "interrupted", "interrupted, retryable", "running or interrupted", "done", "done, no result", "corrupt",
	} {
		check(state)
	}
	for _, reason := range append([]string{"exit status", "terminated by"}, ownReasons...) {
		check(reason)
	}
	pages, _ := fs.Glob(files, "*.html")
	for _, file := range pages {
		text, _ := files.ReadFile(file)
		for _, m := range regexp.MustCompile(`\.T "([^"]*)"`).FindAllSubmatch(text, -1) {
			check(string(m[1]))
		}
	}
}

func checkTable[T any](t *table[T], visit func(english string, args int)) {
	visit(t.search, 0)
	visit(t.plural, 1)
	for _, f := range t.filters {
		visit(f.text, 0)
	}
	for _, c := range t.columns {
		visit(c.Text, 0)
	}
}

func TestEveryMessageIsTranslated(t *testing.T) {
	forEachMessage(t, func(english string, _ int) {
		if chinese[english] == "" && regexp.MustCompile(`[A-Za-z]{2}`).MatchString(english) {
			t.Errorf("zh.txt has no translation of %q", english)
		}
	})
}

// The compiler ensures that the arguments of sprintf are strings, and markup prints any value for %s.
func TestEveryMessageFitsItsArguments(t *testing.T) {
	forEachMessage(t, func(english string, n int) {
		if english == "" { // it comes from a table or a list that is visited itself
			return
		}
		args := make([]any, n)
		for i := range args {
			args[i] = fmt.Sprintf("<%d>", i)
		}
		for _, lang := range []string{"en", "zh"} {
			format := (&locale{lang: lang}).translate(english)
			text := fmt.Sprintf(format, args...)
			unused := slices.ContainsFunc(args, func(arg any) bool { return !strings.Contains(text, fmt.Sprint(arg)) })
			if unused || strings.Contains(markupPattern.ReplaceAllString(format, ""), "%") || strings.Contains(text, "%!") {
				t.Errorf("%q with %d arguments yields %q", format, n, text)
			}
		}
	})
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
