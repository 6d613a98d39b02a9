//go:build integration

package mysqllock_test

import (
	"testing"

	"github.com/holdfast-go/holdfast/driver/drivertest"
)

// The suites run one at a time, because they count the goroutines of the whole process.
func TestConformance(t *testing.T) {
	for name, f := range flavors {
		for _, mode := range modes {
			t.Run(name+"/"+mode, func(t *testing.T) {
				s := f.start(t)
				drivertest.Run(t, drivertest.Server{URL: s.url(mode), Pause: s.Pause, Restart: func() {
					if err := s.Restart(); err != nil {
						t.Error(err)
					}
				}})
			})
		}
	}
}
