package driver

import (
	"testing"
	"time"
)

func TestBootTime(t *testing.T) {
	if uptime := time.Since(bootTime()); uptime <= 0 || uptime > 10*365*24*time.Hour {
		t.Errorf("implausible boot time %v", bootTime())
	}
}
