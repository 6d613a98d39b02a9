// Package page updates the benchmark page, in which each benchmark owns one section.
package page

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"
	"time"
)

// WriteSection replaces a section of the Markdown file at path, or appends it if it is missing. The section begins
// with the level-2 heading that identifies it and ends with a newline.
func WriteSection(path, section string) error {
	content, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		return err
	}
	heading, _, _ := strings.Cut(section, "\n")
	before, rest, _ := strings.Cut(string(content), "\n"+heading+"\n")
	if next := strings.Index(rest, "\n## "); next >= 0 {
		section += rest[next:]
	}
	return os.WriteFile(path, []byte(before+"\n"+section), 0o644) //nolint:gosec // public documentation
}

// Environment returns a sentence that states the date, the processor and the Go version.
func Environment() string {
	model := runtime.GOARCH
	cpuInfo, _ := os.ReadFile("/proc/cpuinfo")
	if match := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(cpuInfo); match != nil {
		model = string(match[1])
	}
	return fmt.Sprintf("Measured on %s with %d cores (%s) and %s.",
		time.Now().Format(time.DateOnly), runtime.NumCPU(), model, runtime.Version())
}

// Verdict returns the Markdown that says whether a target was met.
func Verdict(met bool) string {
	if met {
		return "met"
	}
	return "**missed**"
}
