//go:build unix

package helper

import (
	"os"
	"runtime"
	"syscall"
)

// stdio returns standard input and output, and sets up the runtime for them.
//
// A call passes through several goroutines. With more than one core, each step wakes another thread, which costs more
// than one application's calls gain from running in parallel. With one, a blocking read would stall all the others.
func stdio() (in, out *os.File) {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	_ = syscall.SetNonblock(syscall.Stdin, true)
	_ = syscall.SetNonblock(syscall.Stdout, true)
	return os.NewFile(uintptr(syscall.Stdin), "stdin"), os.NewFile(uintptr(syscall.Stdout), "stdout")
}
