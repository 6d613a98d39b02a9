//go:build linux && integration

package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
)

// cliFeatures starts the CLI for every operation, so its times include that and the command.
type cliFeatures struct{ program, storeURL string }

func openCLIFeatures(_ context.Context, b *featureBed) (featureTimer, error) {
	return timerOf(&cliFeatures{b.cli, b.storeURL}), nil
}

// run returns the standard output of the CLI.
func (c *cliFeatures) run(args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command(c.program, append([]string{"--store", c.storeURL}, args...)...)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %.2000s", err, stderr.String())
	}
	return string(output), nil
}

func (c *cliFeatures) cycle(name string, limit int) (uint64, error) {
	mode := fmt.Sprint("--limit=", limit)
	if limit < 0 {
		mode = "--shared"
	}
	output, err := c.run("run", mode, name, "--", "printenv", "HOLDFAST_FENCING_TOKEN")
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(output), 10, 64)
}

func (c *cliFeatures) cycleSet(names []string) (int, error) {
	output, err := c.run(slices.Concat([]string{"run"}, names, []string{"--", "printenv", "HOLDFAST_FENCING_TOKEN"})...)
	return len(strings.Fields(output)), err
}

func (c *cliFeatures) once(key, text string) (string, error) {
	return c.run("once", key, "--", "printf", "%s", text)
}

func (c *cliFeatures) job(name string) (bool, error) {
	output, err := c.run("cron", "--at-least", jobMinimum.String(), name, "--", "printf", "ran")
	return output == "ran", err
}

func (c *cliFeatures) list(prefix string) (int, error) {
	output, err := c.run("ls", prefix)
	return strings.Count(output, prefix), err
}
