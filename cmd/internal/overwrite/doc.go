// Package overwrite finds out whether the standard output of this process replaces the content of a file.
//
// It looks at open files and not at the shell's command line, so it also works in a script and in a terminal.
package overwrite
