//go:build !linux && !darwin

package driver

import "time"

// suspendedTime returns 0. That is correct on Windows, where Go's monotonic clock is the interrupt time, which includes
// sleep and hibernation. On other systems, a lease can appear valid after a suspend that outlasted it.
func suspendedTime() time.Duration { return 0 }
