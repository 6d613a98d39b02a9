package main

import (
	"cmp"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
)

const errNotConnected = windows.WSAENOTCONN

// umask does nothing, because a socket inherits the access control list of its directory.
func umask(int) (previous int) { return 0 }

func defaultDataDir() string {
	return filepath.Join(cmp.Or(os.Getenv("LocalAppData"), os.Getenv("ProgramData")), "holdfast", "data")
}
