//go:build unix

package overwrite

// This file reads Linux's /proc. On other systems it finds no processes.

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// settleTime limits the wait for the other commands of a pipeline, which start at the same time as this process.
	settleTime   = time.Second
	scanInterval = 2 * time.Millisecond
)

// An openFile is a file descriptor of a process.
type openFile struct {
	pid, fd int
	info    os.FileInfo
}

func (f openFile) path(directory string) string {
	return fmt.Sprintf("/proc/%d/%s/%d", f.pid, directory, f.fd)
}

// flags returns the flags with which f was opened.
func (f openFile) flags() (flags int) {
	text, _ := os.ReadFile(f.path("fdinfo"))
	_, text, _ = bytes.Cut(text, []byte("flags:"))
	_, _ = fmt.Sscanf(string(text), "%o", &flags)
	return flags
}

// numbersIn returns the entries of a directory whose names are numbers.
func numbersIn(directory string) (numbers []int) {
	entries, _ := os.ReadDir(directory)
	for _, entry := range entries {
		if n, err := strconv.Atoi(entry.Name()); err == nil {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

func openFiles(pid int) (files []openFile) {
	for _, fd := range numbersIn(fmt.Sprintf("/proc/%d/fd", pid)) {
		file := openFile{pid: pid, fd: fd}
		var err error
		if file.info, err = os.Stat(file.path("fd")); err == nil {
			files = append(files, file)
		}
	}
	return files
}

// isBusy reports whether a process is running or waiting for a disk.
func isBusy(pid int) bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := stat[bytes.LastIndexByte(stat, ')')+1:] // the name comes first, and may contain parentheses
	return bytes.HasPrefix(fields, []byte(" R")) || bytes.HasPrefix(fields, []byte(" D"))
}

// awaitReaders returns the open files of each process in this session that has pipe as its standard input. It waits
// until they have opened their files, which shows in that nothing that can read the pipe is busy.
func awaitReaders(pipe os.FileInfo, deadline time.Time) [][]openFile {
	// One quiet scan is not enough, because it can miss a process that the shell starts during it.
	for quietScans := 0; ; <-time.After(scanInterval) {
		readers, busy := scanReaders(pipe)
		if quietScans++; busy {
			quietScans = 0
		}
		if quietScans == 2 || time.Now().After(deadline) {
			return readers
		}
	}
}

func scanReaders(pipe os.FileInfo) (readers [][]openFile, busy bool) {
	own, _ := unix.Getsid(0)
	readsPipe := func(f openFile) bool { return os.SameFile(f.info, pipe) && f.flags()&unix.O_ACCMODE == unix.O_RDONLY }
	for _, pid := range numbersIn("/proc") {
		if session, err := unix.Getsid(pid); err != nil || session != own {
			continue
		}
		wasBusy := isBusy(pid) // first, so that the files of an idle process are final
		files := openFiles(pid)
		busy = busy || wasBusy && slices.ContainsFunc(files, readsPipe)
		if slices.ContainsFunc(files, func(f openFile) bool { return f.fd == syscall.Stdin && readsPipe(f) }) {
			readers = append(readers, files)
		}
	}
	return readers, busy
}
