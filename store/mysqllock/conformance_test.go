//go:build integration

package mysqllock_test

import (
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver/drivertest"
)

// The suites run one at a time, because they count the goroutines of the whole process.
func TestConformance(t *testing.T) {
	for name, f := range flavors {
		for _, mode := range modes {
			t.Run(name+"/"+mode, func(t *testing.T) {
				s := f.start(t)
				ttl := 2 * time.Second
				if mode == "lease" {
					ttl *= 2 // 50 waiters must each write the same row several times per TTL
				}
				drivertest.Run(t, drivertest.Server{URL: s.url(mode), TTL: ttl, Pause: s.Pause, Restart: func() {
					if err := s.Restart(); err != nil {
						t.Error(err)
					}
				}})
			})
		}
	}
}
