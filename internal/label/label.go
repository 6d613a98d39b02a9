// Package label formats and parses the default holder label, HOST/PROGRAM[PID], and the name of the
// access token that a daemon appends to a label.
package label

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
)

// Default returns the label of this process when it runs the program at the given path.
func Default(program string) string {
	host, _ := os.Hostname()
	return fmt.Sprintf("%s/%s[%d]", host, filepath.Base(program), os.Getpid())
}

var pattern = regexp.MustCompile(`^([^/]+)/.+\[(\d+)\]$`)

// Parse returns the host and process ID in a default label, or zero values for any other label.
func Parse(label string) (host string, pid int) {
	match := pattern.FindStringSubmatch(Text(label))
	if match == nil {
		return "", 0
	}
	pid, _ = strconv.Atoi(match[2])
	return match[1], pid
}
