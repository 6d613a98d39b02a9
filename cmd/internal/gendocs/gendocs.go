// Package gendocs generates man pages and shell completions for release packages. The programs import it only under
// the build tag gendocs, which keeps the Markdown renderer out of the released binaries.
package gendocs

import (
	"errors"
	"log"
	"os"
	"path/filepath"
	"regexp"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// Main writes the files for root under the directory named on the command line, and exits.
func Main(root *cobra.Command) {
	if len(os.Args) != 2 {
		log.Fatalf("usage: go run -tags=gendocs ./cmd/%s DIRECTORY", root.Name())
	}
	if err := write(root, os.Args[1]); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}

func write(root *cobra.Command, dir string) error {
	man, completions := filepath.Join(dir, "man"), filepath.Join(dir, "completions")
	if err := errors.Join(os.MkdirAll(man, 0o755), os.MkdirAll(completions, 0o755)); err != nil {
		return err
	}
	root.InitDefaultVersionFlag()
	convertHelp(root)
	script := filepath.Join(completions, root.Name())
	return errors.Join(
		doc.GenManTree(root, &doc.GenManHeader{Source: "Holdfast", Manual: "Holdfast Manual"}, man),
		root.GenBashCompletionFileV2(script+".bash", true),
		root.GenZshCompletionFile(script+".zsh"),
		root.GenFishCompletionFile(script+".fish", true),
		root.GenPowerShellCompletionFileWithDesc(script+".ps1"),
	)
}

var indentedLines = regexp.MustCompile(`(?m)(^ .*\n)+`)

// convertHelp turns the help of cmd and its subcommands into Markdown, preserving the layout of indented tables.
func convertHelp(cmd *cobra.Command) {
	cmd.DisableAutoGenTag = true
	if cmd.Long != "" {
		cmd.Long = indentedLines.ReplaceAllString(cmd.Long+"\n", "\n```\n$0```\n")
	}
	for _, child := range cmd.Commands() {
		convertHelp(child)
	}
}
