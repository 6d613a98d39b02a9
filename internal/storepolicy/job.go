package storepolicy

import (
	"fmt"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// CheckJobMinimum returns an error matching [driver.ErrUnsupported] if a job has a minimum hold time, and the store is
// known to free the job's lock as soon as this process exits.
func CheckJobMinimum(info driver.Info, name string, minimum time.Duration) error {
	if minimum == 0 || info.Unopened || RecordedMinimum(&info, driver.ExclusiveLimit) > 0 {
		return nil
	}
	return fmt.Errorf("job %.200q: %w: the store (%s) cannot keep the minimum hold time of %v after this process has "+
		"exited, so another could repeat the job; start it with \"holdfast cron\", which waits out the minimum, or "+
		"use a store such as Redis or PostgreSQL without a fallback",
		name, driver.ErrUnsupported, info.Name, minimum)
}
