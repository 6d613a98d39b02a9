//go:build unix && (!linux || portable)

package supervise

import (
	"os/signal"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// controllingTerminal returns a descriptor for the terminal, or -1 if this process has none.
var controllingTerminal = sync.OnceValue(func() int {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return -1
	}
	return fd
})

func isControllingTerminal(fd int) bool {
	_, notTerminal := unix.IoctlGetWinsize(fd, unix.TIOCGWINSZ) // macOS allows TIOCGPGRP on pipes
	_, notControlling := unix.IoctlGetInt(fd, unix.TIOCGPGRP)
	return notTerminal == nil && notControlling == nil
}

func isKeyboardSignal(s syscall.Signal) bool { return s == syscall.SIGINT || s == syscall.SIGQUIT }

// foregroundGroup returns the terminal's foreground process group, or -1 if there is no terminal.
func foregroundGroup() int {
	group, err := unix.IoctlGetInt(controllingTerminal(), unix.TIOCGPGRP)
	if err != nil {
		return -1
	}
	return group
}

// moveTerminal changes the foreground process group if it is from, and reports whether it did. From then on, this
// process ignores SIGTTOU, which a background process must do to make the change.
func moveTerminal(from, to int) bool {
	if foregroundGroup() != from {
		return false
	}
	signal.Ignore(syscall.SIGTTOU)
	return unix.IoctlSetPointerInt(controllingTerminal(), unix.TIOCSPGRP, to) == nil
}
