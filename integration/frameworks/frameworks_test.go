//go:build integration

// Package frameworks tests the recipes for Gin and Echo in docs/go.
package frameworks

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// recipes has the page and the heading of the recipe for each package in testdata.
var recipes = map[string]struct{ page, heading string }{
	"gin":   {"gin.md", "Holdfast with Gin"},
	"echo4": {"echo.md", "Echo 4"},
	"echo5": {"echo.md", "Echo 5"},
}

var blockPattern = regexp.MustCompile("(?s)```go\n(.*?)```")

// TestRecipes adds the code blocks of each recipe, unchanged, to its package in testdata, and runs that package's
// tests. It adds them through an overlay, so that nothing is written into the checkout.
func TestRecipes(t *testing.T) {
	dir := t.TempDir()
	overlayFile := filepath.Join(dir, "overlay.json")
	// The tag nomsgpack drops a dependency of Gin that takes as long to compile as all of the rest.
	args := []string{"test", "-count=1", "-p=1", "-vet=off", "-tags=nomsgpack", "-overlay=" + overlayFile}

	overlay := map[string]string{}
	for name, recipe := range recipes {
		page, err := os.ReadFile("../../docs/go/" + recipe.page)
		storetest.Must(t, err)
		_, section, _ := strings.Cut(string(page), "# "+recipe.heading+"\n")
		section, _, _ = strings.Cut(section, "\n#")
		for i, block := range blockPattern.FindAllStringSubmatch(section, -1) {
			file := fmt.Sprintf("%s_block%d.go", name, i+1)
			storetest.Must(t, os.WriteFile(filepath.Join(dir, file), []byte(block[1]), 0o600))
			overlay[filepath.Join("testdata", name, file)] = filepath.Join(dir, file)
		}
		args = append(args, "./testdata/"+name)
	}
	encoded, err := json.Marshal(map[string]any{"Replace": overlay})
	storetest.Must(t, err)
	storetest.Must(t, os.WriteFile(overlayFile, encoded, 0o600))

	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	if err != nil {
		t.Errorf("go test: %v\n%s", err, output)
	}
}
