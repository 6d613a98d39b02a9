//go:build unix

package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

// enterProgram changes to a new module, whose program imports example.com/library/inner only on Windows. The arguments
// are the library's other files, each of which contains "text of" and its own name.
func enterProgram(t *testing.T, libraryFiles ...string) {
	tree := fstest.MapFS{}
	for name, content := range map[string]string{
		"go.mod": "module example.com/program\ngo 1.24\nrequire example.com/library v1.2.3\n" +
			"replace example.com/library => ./library",
		"LICENSE":                "our own license",
		"main.go":                "package main\nimport _ \"embed\"\n//go:embed assets/LICENSES.txt\nvar s string",
		"main_windows.go":        "package main\nimport _ \"example.com/library/inner\"",
		"assets/LICENSES.txt":    "text of the assets",
		"library/go.mod":         "module example.com/library",
		"library/inner/inner.go": "package inner",
	} {
		tree[name] = &fstest.MapFile{Data: []byte(content)}
	}
	for _, name := range libraryFiles {
		tree["library/"+name] = &fstest.MapFile{Data: []byte("text of " + name)}
	}
	t.Chdir(t.TempDir())
	t.Setenv("GOWORK", "off")
	if err := os.CopyFS(".", tree); err != nil {
		t.Fatal(err)
	}
}

func TestCollect(t *testing.T) {
	enterProgram(t, "LICENSE.md", "THIRD-PARTY-NOTICES", "inner/COPYING", "unused/LICENSE", "check_license.sh")
	text, err := collect(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"example.com/library@v1.2.3: LICENSE.md\n\ntext of LICENSE.md\n",
		"text of THIRD-PARTY-NOTICES", "text of inner/COPYING", "text of the assets", "The Go Authors",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the notices lack %q:\n%s", want, text)
		}
	}
	for _, unwanted := range []string{"our own license", "unused/LICENSE", "check_license.sh"} {
		if strings.Contains(text, unwanted) {
			t.Errorf("the notices contain %q:\n%s", unwanted, text)
		}
	}
}

func TestDependencyWithoutLicense(t *testing.T) {
	enterProgram(t, "NOTICE", "PATENTS", "unused/LICENSE")
	_, err := collect(".")
	if err == nil || !strings.Contains(err.Error(), "no license file in example.com/library@v1.2.3") {
		t.Errorf("err = %v, want one that names the library", err)
	}
}
