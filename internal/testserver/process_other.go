//go:build !linux

package testserver

import "syscall"

// killWithParent does nothing, so a test that crashes leaves its servers running.
func killWithParent(*syscall.SysProcAttr) {}
