package testserver

import (
	"fmt"
	"os/exec"
)

// BuildDaemon compiles holdfastd to the given path. The working directory must be inside the checkout.
func BuildDaemon(path string) error {
	build := exec.Command("go", "build", "-ldflags=-s -w", "-o", path, "github.com/holdfast-go/holdfast/cmd/holdfastd")
	if output, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build holdfastd: %w: %s", err, output)
	}
	return nil
}
