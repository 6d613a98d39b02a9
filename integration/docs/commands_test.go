package docs_test

import (
	"regexp"
	"strings"
	"testing"
)

var (
	shellBlockPattern = regexp.MustCompile("(?s)```(?:sh|console)\n(.*?)```")

	// lockCommandPattern matches the commands that accept the default store, and then seem to have done their job.
	lockCommandPattern = regexp.MustCompile(`\bholdfast (run|once|acquire|break|purge)\b`)

	// instructionPattern matches a sentence that tells the reader to run a command, and captures the command.
	instructionPattern = regexp.MustCompile("(?i)\\brun\\s+\\[?`(holdfast (?:doctor|jobs|show|ls|purge)\\b[^`]*)`")
)

// TestPastedCommandsNameTheirStore checks the commands that people paste into a new shell. Without a store, they use
// local files, and so neither exclude nor affect any other host.
func TestPastedCommandsNameTheirStore(t *testing.T) {
	for name, page := range readFiles(t, ".md") {
		if name == "README.md" || name == "docs/stores/file.md" {
			continue // these show the default store, and say so
		}
		for _, block := range submatches(shellBlockPattern, page) {
			namesStore := strings.Contains(block, "--store") || strings.Contains(block, "HOLDFAST_STORE")
			if lockCommandPattern.MatchString(block) && !namesStore {
				t.Errorf("%s: these commands would use local files:\n%s", name, block)
			}
		}
	}
}

// TestInstructionsNameTheirStore checks the commands in running text. On local files, doctor passes, a lock is free and
// no job is overdue, whatever is wrong in the real store.
func TestInstructionsNameTheirStore(t *testing.T) {
	for name, page := range readFiles(t, ".md") {
		for _, command := range submatches(instructionPattern, page) {
			if !strings.Contains(command, "--store") {
				t.Errorf("%s: %q would use local files", name, command)
			}
		}
	}
}
