//go:build install && linux

package install_test

import (
	"debug/buildinfo"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

func TestArchive(t *testing.T) {
	u := newUser(t)
	u.expectFailure(t, "go version", "not found")
	u.expectFailure(t, "holdfastd --version", "not found")
	u.installArchive(t)
	u.expectLock(t, `holdfast --store "$STORE_URL" run archive -- sh -c 'echo token $HOLDFAST_FENCING_TOKEN'`)
}

// TestContents checks the licenses and the links in every archive and package.
func TestContents(t *testing.T) {
	license := readFile(t, checkout, "LICENSE")
	for _, name := range files {
		if filepath.Ext(name) == ".pom" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			paths := unpack(t, filepath.Join(release, "dist", name))
			isLicense := func(path string) bool { return readFile(t, path) == license }
			if !slices.ContainsFunc(named(paths, "LICENSE", "copyright"), isLicense) {
				t.Error("Holdfast's license is missing")
			}
			for _, path := range named(paths, "holdfast", "holdfastd", "holdfast.exe", "holdfastd.exe") {
				dir := filepath.Base(filepath.Dir(path))
				if dir != "completions" && dir != "default" { // whose files are named after the programs
					checkProgram(t, path, named(paths, "THIRD_PARTY_NOTICES"))
				}
			}
			isForClients := slices.Contains([]string{".whl", ".tgz", ".jar"}, filepath.Ext(name))
			if isForClients && len(named(paths, "holdfastd", "holdfastd.exe")) > 0 {
				t.Error("a client's package contains the daemon")
			}
			for _, path := range named(paths, "README.md", "METADATA", "PKG-INFO") {
				checkLinks(t, path)
			}
		})
	}
}

// unpack extracts an archive or a package, and returns the paths of its files.
func unpack(t *testing.T, archive string) (paths []string) {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.Command("bsdtar", "-xf", archive, "-C", dir)
	if filepath.Ext(archive) == ".deb" {
		cmd = exec.Command("dpkg-deb", "--extract", archive, dir)
	}
	cmd.Stderr = t.Output()
	must(t, cmd.Run())
	must(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			paths = append(paths, path)
		}
		return err
	}))
	return paths
}

// named returns the paths that end in one of the names.
func named(paths []string, names ...string) []string {
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		return !slices.Contains(names, filepath.Base(path))
	})
}

// maxCLISize limits the program that every application's image gets with its client.
const maxCLISize = 35_000_000

// checkProgram checks the program's size, and compares the notices with the linker's own record of its contents.
func checkProgram(t *testing.T, program string, noticeFiles []string) {
	t.Helper()
	info, err := buildinfo.ReadFile(program)
	must(t, err)
	if !slices.Contains(info.Settings, debug.BuildSetting{Key: "-tags", Value: "grpcnotrace"}) {
		t.Errorf("%s was built without the tag grpcnotrace", filepath.Base(program))
	}
	size := len(readFile(t, program))
	if strings.HasSuffix(info.Path, "/holdfast") && size > maxCLISize {
		t.Errorf("%s has %d bytes, want at most %d", filepath.Base(program), size, maxCLISize)
	}
	if len(noticeFiles) == 0 {
		t.Fatal("the third-party notices are missing")
	}
	notices := readFile(t, noticeFiles[0])
	wanted := []string{"Go's standard library", "console/assets/LICENSES.txt"}
	for _, module := range info.Deps {
		if !strings.HasPrefix(module.Path, "github.com/holdfast-go/holdfast") {
			wanted = append(wanted, module.Path+"@"+module.Version+": ")
		}
	}
	for _, text := range wanted {
		if !strings.Contains(notices, text) {
			t.Errorf("the notices lack %q", text)
		}
	}
}

var (
	code    = regexp.MustCompile("(?s)```.*?```|`[^`\n]*`")
	link    = regexp.MustCompile(`(?m)(?:\]\(|^\[.+\]: +|(?:href|src)=")([^)"\s]+)`)
	ownLink = regexp.MustCompile(`^https://github\.com/holdfast-go/holdfast/(?:blob|tree|raw)/(v[^/]+)/([^#]*)`)
)

// checkLinks checks that a page would work on a registry's site.
func checkLinks(t *testing.T, page string) {
	t.Helper()
	for _, match := range link.FindAllStringSubmatch(code.ReplaceAllString(readFile(t, page), ""), -1) {
		target := match[1]
		if !strings.Contains(target, "://") {
			t.Errorf("%s has the relative link %s", filepath.Base(page), target)
		}
		if own := ownLink.FindStringSubmatch(target); own != nil {
			if _, err := os.Stat(filepath.Join(checkout, own[2])); err != nil || own[1] != "v"+version {
				t.Errorf("%s links to %s, which the tag will not have", filepath.Base(page), target)
			}
		}
	}
}
