package main

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

func signalName(s syscall.Signal) string {
	if s == syscall.SIGINT {
		return "Ctrl-C or Ctrl-Break"
	}
	return "a closed console, logoff or shutdown"
}

func isBrokenPipe(err error) bool {
	return errors.Is(err, windows.ERROR_BROKEN_PIPE) || errors.Is(err, windows.ERROR_NO_DATA)
}

// terminalWidth returns the number of columns and whether f is a console that interprets escape sequences.
func terminalWidth(f *os.File) (columns int, ok bool) {
	var mode uint32
	var info windows.ConsoleScreenBufferInfo
	console := windows.Handle(f.Fd())
	if windows.GetConsoleMode(console, &mode) != nil || windows.GetConsoleScreenBufferInfo(console, &info) != nil {
		return 0, false
	}
	return int(info.Size.X), mode&windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING != 0
}

// hasControllingTerminal returns false, because a console sends neither SIGHUP nor SIGQUIT.
func hasControllingTerminal() bool { return false }
