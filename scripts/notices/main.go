// Notices writes the licenses and notices of the third-party code in Holdfast's programs to a file. Every package and
// image that contains a program must include that file. It fails if a dependency has no license.
//
// Usage, at the top of the repository:
//
//	go run ./scripts/notices FILE
//
// It copies the texts, and does not judge whether their terms are acceptable.
package main

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// platforms are the targets in .goreleaser.yaml. One file serves them all, although their dependencies differ.
var platforms = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64", "windows/amd64"}

var (
	// licenseName matches the name of a file that grants a license.
	licenseName = regexp.MustCompile(`(?i)licen[cs]e|copying`)

	// noticeName matches the name of a file that must accompany a license, but is no substitute for one.
	noticeName = regexp.MustCompile(`(?i)notice|patents|copyright`)

	// sourceName matches the name of a program, such as license_test.go, that is about licenses.
	sourceName = regexp.MustCompile(`\.(go|py|sh)$`)
)

const introduction = `The programs holdfast and holdfastd contain third-party software under the following terms.

Each text follows the names of the files that it was copied from. The source code of a Go module, which Holdfast uses
without changes, is available with "go mod download MODULE@VERSION".
`

// goLicense is a copy of Go's LICENSE, because not every distribution of Go leaves that in GOROOT.
//
//go:embed go-license.txt
var goLicense string

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go run ./scripts/notices FILE")
		os.Exit(2)
	}
	text, err := collect("./cmd/holdfast", "./cmd/holdfastd")
	if err == nil {
		err = os.WriteFile(os.Args[1], []byte(text), 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "notices:", err)
		os.Exit(1)
	}
}

// A goPackage is part of the output of "go list".
type goPackage struct {
	Dir        string
	EmbedFiles []string
	Module     *struct { // nil in the standard library
		Path, Version, Dir string
		Main               bool // true for Holdfast's own modules
	}
}

// collect returns the notices for the given main packages.
func collect(programs ...string) (string, error) {
	packages, err := listDependencies(programs)
	if err != nil {
		return "", err
	}
	contents := map[string]string{"Go's standard library: LICENSE": goLicense} // by the name of the file
	unlicensed := map[string]bool{}
	for _, p := range packages {
		if p.Module == nil {
			continue
		}
		files, err := legalFiles(p)
		if err != nil {
			return "", err
		}
		module := p.Module.Path
		if !p.Module.Main {
			module += "@" + p.Module.Version
			if !slices.ContainsFunc(files, isLicense) {
				unlicensed[module] = true
			}
		}
		for _, file := range files {
			data, err := os.ReadFile(file)
			if err != nil {
				return "", err
			}
			relative := strings.TrimPrefix(file, p.Module.Dir+string(filepath.Separator))
			contents[module+": "+filepath.ToSlash(relative)] = string(data)
		}
	}
	if len(unlicensed) > 0 {
		return "", fmt.Errorf("no license file in %s: use a version that has one, or remove the dependency",
			strings.Join(slices.Sorted(maps.Keys(unlicensed)), ", "))
	}
	return format(contents), nil
}

// listDependencies returns the packages that the programs contain on any platform, keyed by directory.
func listDependencies(programs []string) (map[string]goPackage, error) {
	packages := map[string]goPackage{}
	for _, platform := range platforms {
		goos, goarch, _ := strings.Cut(platform, "/")
		cmd := exec.Command("go", "list", "-buildvcs=false", "-deps", "-json=Dir,EmbedFiles,Module")
		cmd.Args = append(cmd.Args, programs...)
		cmd.Env = append(os.Environ(), "GOOS="+goos, "GOARCH="+goarch, "CGO_ENABLED=0")
		cmd.Stderr = os.Stderr
		output, err := cmd.Output()
		if err != nil {
			return nil, fmt.Errorf("listing the dependencies for %s: %w", platform, err)
		}
		for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
			var p goPackage
			if err := decoder.Decode(&p); err != nil {
				return nil, err
			}
			packages[p.Dir] = p
		}
	}
	return packages, nil
}

// legalFiles returns the paths of the third-party licenses and notices that apply to a package.
func legalFiles(p goPackage) ([]string, error) {
	var files []string
	for _, name := range p.EmbedFiles { // the web console embeds the licenses of its scripts and styles
		files = append(files, filepath.Join(p.Dir, name))
	}
	// A module may contain other people's code, with a license of its own in a subdirectory.
	for dir := p.Dir; !p.Module.Main && strings.HasPrefix(dir, p.Module.Dir); dir = filepath.Dir(dir) {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			if !entry.IsDir() {
				files = append(files, filepath.Join(dir, entry.Name()))
			}
		}
	}
	return slices.DeleteFunc(files, func(file string) bool { return !isLicense(file) && !isNotice(file) }), nil
}

func isLicense(path string) bool {
	return licenseName.MatchString(filepath.Base(path)) && !sourceName.MatchString(path)
}

func isNotice(path string) bool {
	return noticeName.MatchString(filepath.Base(path)) && !sourceName.MatchString(path)
}

// format prints each distinct text once, below the names of all files that contain it.
func format(contents map[string]string) string {
	var texts []string
	names := map[string][]string{} // by text
	for _, name := range slices.Sorted(maps.Keys(contents)) {
		text := strings.Trim(contents[name], "\r\n")
		if names[text] == nil {
			texts = append(texts, text)
		}
		names[text] = append(names[text], name)
	}
	var out strings.Builder
	out.WriteString(introduction)
	for _, text := range texts {
		fmt.Fprintf(&out, "\n%s\n%s\n\n%s\n", strings.Repeat("=", 80), strings.Join(names[text], "\n"), text)
	}
	return out.String()
}
