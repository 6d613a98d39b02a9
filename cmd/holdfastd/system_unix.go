//go:build unix

package main

import (
	"cmp"
	"os"
	"path/filepath"
	"syscall"
)

const errNotConnected = syscall.ENOTCONN

func umask(mask int) (previous int) { return syscall.Umask(mask) }

func defaultDataDir() string {
	if dir := os.Getenv("STATE_DIRECTORY"); dir != "" { // set by systemd
		return dir
	}
	if os.Getuid() == 0 {
		return "/var/lib/holdfast"
	}
	return filepath.Join(cmp.Or(os.Getenv("XDG_STATE_HOME"), os.Getenv("HOME")+"/.local/state"), "holdfast")
}
