package docs_test

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// TestGoQuickStart saves the quick start's program, runs its last commands, and compares the output with the page.
func TestGoQuickStart(t *testing.T) {
	tier.Slow(t)
	page, err := fs.ReadFile(repository, "docs/go.md")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	program := bytes.Replace(savedFilePattern.FindSubmatch(page)[2], []byte("5 * time.Second"), []byte("0"), 1)
	if err := os.WriteFile(filepath.Join(dir, "main.go"), program, 0o600); err != nil {
		t.Fatal(err)
	}
	run := regexp.MustCompile("(?s)```sh\n(export .*?)```.*?```text\n(.*?)```").FindSubmatch(page)
	// The command runs in this module, which has the packages, and needs the real home directory for Go's caches.
	script := strings.NewReplacer("$HOME", dir, "main.go", dir+"/main.go")
	output, err := exec.CommandContext(t.Context(), "sh", "-ec", script.Replace(string(run[1]))).CombinedOutput()
	if err != nil || !bytes.Equal(output, run[2]) {
		t.Errorf("the quick start ended with %v and the output %q, want %q", err, output, run[2])
	}
}
