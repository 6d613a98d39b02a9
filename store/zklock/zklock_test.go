//go:build integration

package zklock

import (
	"testing"

	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/storetest"
	"github.com/holdfast-go/holdfast/internal/testserver/zktest"
)

// TestConformance uses an ensemble, where a client may read from a server that lags behind the leader.
func TestConformance(t *testing.T) {
	e, err := zktest.StartEnsemble()
	storetest.Check(t, err)
	t.Cleanup(e.Close)
	drivertest.Run(t, drivertest.Server{
		URL: e.URL(),
		Pause: func() func() {
			resume := pause(e...)
			return func() {
				resume()
				if _, _, err := e.Leader(); err != nil {
					t.Error(err)
				}
			}
		},
		Restart: func() {
			kill(e...)
			if err := e.Start(); err != nil {
				t.Error(err)
			}
		},
	})
}

func pause(servers ...*zktest.Server) (resume func()) {
	var resumes []func()
	for _, s := range servers {
		resumes = append(resumes, s.Pause())
	}
	return func() {
		for _, resume := range resumes {
			resume()
		}
	}
}

func kill(servers ...*zktest.Server) {
	for _, s := range servers {
		s.Kill()
	}
}
