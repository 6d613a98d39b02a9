//go:build unix

package supervise

import (
	"syscall"
	"time"
)

// selfStopDelay is how long a command may take to stop itself after Ctrl-Z.
const selfStopDelay = 5 * time.Second

// A stopDetector recognizes a command that catches SIGTSTP and then stops itself with SIGSTOP, as a nested run does.
// Any other SIGSTOP is aimed at the command alone, and must not keep the parent from renewing the lock.
type stopDetector struct {
	last syscall.Signal
	at   time.Duration
}

// record notes that the guard has received a stop signal from the terminal, given as SIGTSTP, or that SIGSTOP has
// stopped the command. It reports whether both have now happened, in either order.
func (d *stopDetector) record(s syscall.Signal) bool {
	if d.last != 0 && d.last != s && now()-d.at < selfStopDelay {
		d.last = 0
		return true
	}
	d.last, d.at = s, now()
	return false
}
