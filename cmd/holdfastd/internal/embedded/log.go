package embedded

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap/zapcore"
)

// etcd repeats some warnings for every request or heartbeat, so each period admits only a few distinct messages.
const (
	logPeriod            = time.Minute
	maxMessagesPerPeriod = 20
)

// irrelevant lists the beginnings of warnings about settings that the daemon chooses or does not use.
var irrelevant = []string{
	"Running http and grpc server on single port",
	"it isn't recommended to use default name",
	"Failed to detect storage schema version",
	"simple token is not cryptographically signed",
}

// harmless lists the errors that etcd logs while a new member has applied nothing yet, and during an orderly shutdown.
var harmless = []string{"missing term information", net.ErrClosed.Error()}

func isHarmless(field zapcore.Field) bool {
	err, ok := field.Interface.(error)
	return ok && slices.ContainsFunc(harmless, func(text string) bool { return strings.HasSuffix(err.Error(), text) })
}

// A logCore is a [zapcore.Core] that passes etcd's warnings and errors to the default [slog.Logger] at a bounded rate.
type logCore struct {
	mu          sync.Mutex
	periodStart time.Time
	seen        map[string]bool // the messages logged in this period
	suppressed  int             // since the latest message that was logged
}

func newLogCore() *logCore { return &logCore{seen: map[string]bool{}} }

// Enabled excludes panics and fatal errors, which reach the operator as the reason for the exit.
func (c *logCore) Enabled(level zapcore.Level) bool {
	return level == zapcore.WarnLevel || level == zapcore.ErrorLevel
}

// With drops the fields, which identify the local member.
func (c *logCore) With([]zapcore.Field) zapcore.Core { return c }

func (c *logCore) Sync() error { return nil }

func (c *logCore) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	begins := func(prefix string) bool { return strings.HasPrefix(entry.Message, prefix) }
	if !c.Enabled(entry.Level) || slices.ContainsFunc(irrelevant, begins) {
		return checked
	}
	return checked.AddCore(entry, c)
}

func (c *logCore) Write(entry zapcore.Entry, fields []zapcore.Field) error {
	if slices.ContainsFunc(fields, isHarmless) {
		return nil
	}
	suppressed, ok := c.admit(entry.Message, entry.Time)
	if !ok {
		return nil
	}
	encoder := zapcore.NewMapObjectEncoder()
	for _, field := range fields {
		// A slow request's keys contain owners, which are enough to release a lock.
		if field.Key != "request" && field.Key != "request content" && field.Key != "response" {
			field.AddTo(encoder)
		}
	}
	attrs := []any{"component", "etcd", "suppressed", suppressed}
	for _, key := range slices.Sorted(maps.Keys(encoder.Fields)) {
		attrs = append(attrs, key, encoder.Fields[key])
	}
	level := slog.LevelWarn
	if entry.Level == zapcore.ErrorLevel {
		level = slog.LevelError
	}
	slog.Log(context.Background(), level, entry.Message, attrs...)
	return nil
}

// admit reports whether to log a message, and how many were suppressed since the previous one.
func (c *logCore) admit(message string, now time.Time) (suppressed int, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.periodStart) >= logPeriod {
		c.periodStart = now
		clear(c.seen)
	}
	if c.seen[message] || len(c.seen) == maxMessagesPerPeriod {
		c.suppressed++
		return 0, false
	}
	c.seen[message] = true
	suppressed = c.suppressed
	c.suppressed = 0
	return suppressed, true
}
