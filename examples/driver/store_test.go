package kvlock

import (
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
	"github.com/holdfast-go/holdfast/driver/drivertest"
)

func TestMain(m *testing.M) {
	server := &Server{}
	drivertest.Main(m, func(string, time.Duration) (driver.Store, error) { return &Store{Server: server}, nil })
}

func TestConformance(t *testing.T) { drivertest.Run(t, drivertest.Server{OneProcess: true}) }
