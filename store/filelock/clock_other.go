//go:build !linux && !darwin && !windows

package filelock

import "time"

// The store does not open on these systems.

func bootName() string { return "" }

func uptime() time.Duration { return 0 }

func preciseNow() time.Time { return time.Now() }
