package main

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// closedByPeer reports whether the other end has closed the socket, even if unread data remains. It does not block.
func closedByPeer(socket syscall.Conn) (closed bool) {
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			n, _ := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
			closed = n > 0
		})
	}
	return closed
}
