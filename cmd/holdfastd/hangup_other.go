//go:build !linux

package main

import "syscall"

// closedByPeer always returns false, because the check relies on Linux's POLLRDHUP.
func closedByPeer(syscall.Conn) bool { return false }
