package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-go/holdfast/internal/format"
)

const (
	completionTimeout = time.Second
	maxCompletions    = 100
)

// completeNames returns a shell completion function that suggests the held locks under namePrefix, without the prefix.
func (a *app) completeNames(namePrefix string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, partial string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveDefault
		}
		if a.validate(cmd) != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		var cancel context.CancelFunc
		a.ctx, cancel = context.WithTimeout(a.ctx, completionTimeout)
		defer cancel()
		c, err := a.connectExisting()
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		defer c.disconnect()
		var names []string
		for lock, err := range c.List(a.ctx, namePrefix+partial) {
			if err != nil || len(names) == maxCompletions {
				break
			}
			// Bash inserts the common beginning of several suggestions without quotes, and evaluates it at the next Tab.
			if name := strings.TrimPrefix(lock.Name, namePrefix); format.IsShellWord(name) {
				names = append(names, name)
			}
		}
		return names, cobra.ShellCompDirectiveNoFileComp
	}
}
