package runrecord

import (
	"errors"

	"github.com/holdfast-go/holdfast/driver"
)

// IsRefusal reports whether err, which has kept a job from starting, will do so at every start until somebody changes
// the job or its store. An outage or a late start does not count, because another host may have run the job.
func IsRefusal(err error) bool {
	return errors.Is(err, driver.ErrUnsupported) || errors.Is(err, driver.ErrInvalid)
}
