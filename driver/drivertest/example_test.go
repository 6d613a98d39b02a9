package drivertest_test

import (
	"testing"

	"github.com/holdfast-go/holdfast/driver/drivertest"
)

// Call Run from a test function, after registering the driver with Main in TestMain.
func ExampleRun() {
	testConformance := func(t *testing.T) {
		drivertest.Run(t, drivertest.Server{URL: "mystore://127.0.0.1:7000"})
	}
	_ = testConformance
}
