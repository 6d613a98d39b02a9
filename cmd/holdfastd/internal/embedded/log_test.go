package embedded

import (
	"fmt"
	"testing"
	"time"
)

func TestEtcdLogRateIsBounded(t *testing.T) {
	c := newLogCore()
	now := time.Now()
	logged := 0
	for i := range 1000 {
		if _, ok := c.admit(fmt.Sprint("message ", i/10), now); ok {
			logged++
		}
	}
	if logged != maxMessagesPerPeriod {
		t.Errorf("logged %d messages, want %d", logged, maxMessagesPerPeriod)
	}
	if suppressed, ok := c.admit("message 0", now.Add(logPeriod)); !ok || suppressed != 809 {
		t.Errorf("in the next period, admit = %d, %v; want 809, true", suppressed, ok)
	}
}
