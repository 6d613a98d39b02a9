//go:build integration

package mysqllock_test

import (
	"testing"

	"github.com/holdfast-go/holdfast/driver/drivertest"
)

func TestConformance(t *testing.T) {
	forEachFlavor(t, func(t *testing.T, f flavor) {
		for _, mode := range modes {
			t.Run(mode, func(t *testing.T) {
				t.Parallel()
				s := f.start(t)
				drivertest.Run(t, drivertest.Server{URL: s.url(mode), Pause: s.Pause, Restart: func() {
					if err := s.Restart(); err != nil {
						t.Error(err)
					}
				}})
			})
		}
	})
}
