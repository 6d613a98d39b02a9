package embedded

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"

	"go.uber.org/zap"
)

func TestEtcdLogOmitsErrorsOfNormalStartsAndStops(t *testing.T) {
	var out strings.Builder
	logger := zap.New(newLogCore(slog.New(slog.NewTextHandler(&out, nil))))
	logger.Error("start", zap.Error(errors.New("cannot detect storage schema version: missing term information")))
	logger.Error("stop", zap.Error(&net.OpError{Op: "accept", Err: net.ErrClosed}))
	logger.Error("failure", zap.Error(errors.New("input/output error")))
	if log := out.String(); strings.Count(log, "\n") != 1 || !strings.Contains(log, "msg=failure component=etcd") {
		t.Errorf("logged %q, want only the failure", log)
	}
}

func TestEtcdLogRateIsBounded(t *testing.T) {
	var out strings.Builder
	logger := zap.New(newLogCore(slog.New(slog.NewTextHandler(&out, nil))))
	for i := range 1000 {
		logger.Warn(fmt.Sprint("message ", i/10))
	}
	if lines := strings.Count(out.String(), "\n"); lines != 20 {
		t.Errorf("logged %d lines, want 20", lines)
	}
}
