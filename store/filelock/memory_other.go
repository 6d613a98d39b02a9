//go:build !linux

package filelock

func isInMemory(string) bool { return false }
