//go:build integration && linux

// Package release tests that the tree can be tagged and installed. See docs/development/releasing.md.
package release

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

const (
	root       = "../.."
	repository = "github.com/holdfast-go/holdfast"
)

// sourceFiles returns the relative paths of the files in a checkout, without tools and build output.
func sourceFiles(t *testing.T, tree string) (files []string) {
	generated := []string{"bin", "build", "dist", "target", "vendor", "node_modules", "__pycache__"}
	must(t, fs.WalkDir(os.DirFS(tree), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || path == ".":
			return err
		case d.IsDir() && (strings.HasPrefix(d.Name(), ".") || slices.Contains(generated, d.Name())):
			return fs.SkipDir
		case d.Type().IsRegular() && d.Name() != ".git":
			files = append(files, path)
		}
		return nil
	}))
	return files
}

// copyTree returns a temporary copy of the checkout.
func copyTree(t *testing.T) string {
	tree := t.TempDir()
	for _, file := range sourceFiles(t, root) {
		writeFile(t, filepath.Join(tree, file), readFile(t, root, file))
	}
	return tree
}

func currentVersion(t *testing.T) string { return strings.TrimSpace(readFile(t, root, "VERSION")) }

func releaseTags(t *testing.T, tree string) []string {
	return strings.Fields(run(t, tree, "scripts/release", "tags"))
}

// run runs a command in dir and returns its trimmed standard output.
func run(t *testing.T, dir string, command ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(output))
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return string(data)
}

// writeFile creates a file and its directory. The file is executable, in case it is a script.
func writeFile(t *testing.T, path, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(content), 0o700))
}

var must = storetest.Must
