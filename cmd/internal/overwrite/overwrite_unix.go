//go:build unix

package overwrite

import (
	"cmp"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxAge is how recently a file must have been emptied. An older one was not opened for this process: it is the unused
// log of a scheduler that keeps running.
const maxAge = 10 * time.Second

// maxStages is how many commands of a pipeline are examined. Named pipes could form a loop.
const maxStages = 16

// Target returns the name of a file that has just been emptied to receive the standard output, or "" if there is none.
// On Linux, it follows a pipeline, for which it can block for a second. Output that is mixed with standard error is a
// log, and does not count.
func Target() string {
	out, outErr := os.Stdout.Stat()
	log, logErr := os.Stderr.Stat()
	if outErr != nil || logErr != nil || os.SameFile(out, log) {
		return ""
	}
	if out.Mode()&os.ModeNamedPipe != 0 {
		return followPipe(out, maxStages, time.Now().Add(settleTime))
	}
	if os.Getenv("SYSTEMD_EXEC_PID") == strconv.Itoa(os.Getpid()) {
		return "" // StandardOutput=file: creates a file at the first start, but never empties it
	}
	flags, err := unix.FcntlInt(uintptr(syscall.Stdout), unix.F_GETFL, 0)
	if err != nil || !wasEmptied(out, flags) {
		return ""
	}
	name, _ := os.Readlink("/proc/self/fd/1")
	return cmp.Or(name, "the file after >")
}

// wasEmptied reports whether a file that is open with the given flags looks as > leaves it. The temporary files of cron
// and mail do not, because they have no name or are open for reading too.
func wasEmptied(file os.FileInfo, flags int) bool {
	stat, ok := file.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink > 0 && file.Mode().IsRegular() && file.Size() == 0 &&
		flags&(unix.O_ACCMODE|unix.O_APPEND) == unix.O_WRONLY && time.Since(file.ModTime()) < maxAge
}

// followPipe returns a file that a later command of the pipeline has emptied, or "".
func followPipe(pipe os.FileInfo, stages int, deadline time.Time) string {
	own := openFiles(os.Getpid())
	for _, files := range awaitReaders(pipe, deadline) {
		for _, file := range files {
			// A file that this process has too is the log or the lock file of an enclosing script.
			isShared := slices.ContainsFunc(own, func(f openFile) bool { return os.SameFile(f.info, file.info) })
			switch {
			case file.fd == syscall.Stderr, isShared:
			case wasEmptied(file.info, file.flags()):
				name, _ := os.Readlink(file.path("fd"))
				return name
			case file.fd == syscall.Stdout && file.info.Mode()&os.ModeNamedPipe != 0 && stages > 1:
				if name := followPipe(file.info, stages-1, deadline); name != "" {
					return name
				}
			}
		}
	}
	return ""
}
