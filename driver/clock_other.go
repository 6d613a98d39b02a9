//go:build !linux

package driver

import "time"

// suspendedTime is unavailable on this platform, so a lease can appear valid after a suspend that outlasted it.
func suspendedTime() time.Duration { return 0 }
