package page

import (
	"os"
	"path/filepath"
	"testing"
)

func TestWriteSectionKeepsOtherSections(t *testing.T) {
	path := filepath.Join(t.TempDir(), "page.md")
	for _, section := range []string{"## A\n\n### Old\n", "## B\n\nold\n", "## A\n\na\n", "## B\n\nb\n"} {
		if err := WriteSection(path, section); err != nil {
			t.Fatal(err)
		}
	}
	const want = "\n## A\n\na\n\n## B\n\nb\n"
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("page = %q, %v; want %q", got, err, want)
	}
}
