//go:build integration

package redislock_test

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/holdfast-go/holdfast/driver/drivertest"
	"github.com/holdfast-go/holdfast/internal/testserver/redistest"
)

func TestConformance(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	s := startServer(t, slices.Concat(documentedUser,
		[]string{"--appendonly", "yes", "--appendfsync", "always", "--unixsocket", socket})...)
	drivertest.Run(t, drivertest.Server{
		URL:   asDocumentedUser("redis+unix://" + socket + "?db=3"),
		Pause: s.Pause,
		Restart: func() {
			if err := s.Restart(); err != nil {
				t.Error(err)
			}
		},
	})
}

func TestConformanceCluster(t *testing.T) {
	c := started[*redistest.Cluster](t)(redistest.StartCluster(false, documentedUser...))
	drivertest.Run(t, drivertest.Server{URL: asDocumentedUser(c.URL())})
}

func TestConformanceSentinel(t *testing.T) {
	s := started[*redistest.Server](t)(redistest.StartSentinel(nil, startServer(t)))
	drivertest.Run(t, drivertest.Server{URL: "redis+sentinel://" + s.Addr() + "/main/5"})
}

func TestConformanceGoRedis(t *testing.T) {
	drivertest.Run(t, drivertest.Server{URL: goRedis + startServer(t).URL()})
}
