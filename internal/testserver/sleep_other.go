//go:build !linux

package testserver

import "time"

// Sleep pauses for d.
func Sleep(d time.Duration) { <-time.After(d) }
