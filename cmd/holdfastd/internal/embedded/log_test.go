package embedded

import (
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"go.uber.org/zap"
)

func TestEtcdLogOmitsErrorsOfNormalStartsAndStops(t *testing.T) {
	c := newLogCore()
	logger := zap.New(c)
	logger.Error("start", zap.Error(errors.New("cannot detect storage schema version: missing term information")))
	logger.Error("stop", zap.Error(&net.OpError{Op: "accept", Err: net.ErrClosed}))
	logger.Error("failure", zap.Error(errors.New("input/output error")))
	if len(c.seen) != 1 || !c.seen["failure"] {
		t.Errorf("logged %v, want only the failure", c.seen)
	}
}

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
