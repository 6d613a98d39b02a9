// Package loglimit bounds the rate of log lines that a peer or a failing server can cause.
package loglimit

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

const period = time.Minute

// Limits says how many lines pass per minute. Lines are of one kind if they have the same message, and the same values
// for the attributes in By. A flood of one kind does not hide the first line of another.
type Limits struct {
	Lines int      // of each kind
	Kinds int      // 0 means no limit, which is safe only if the set of possible kinds is small
	By    []string // keys of the attributes of a log call; those from [slog.Logger.With] do not count
}

// New returns a logger that passes lines on to next within the limits, and drops the rest. Each line gets the attribute
// "suppressed": how many, of any kind, were dropped since the previous one. Derived loggers share the limits.
func New(next *slog.Logger, limits Limits) *slog.Logger {
	return slog.New(handler{next.Handler(), &limiter{limits: limits, lines: map[string]int{}}})
}

type handler struct {
	slog.Handler
	limiter *limiter
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	suppressed, ok := h.limiter.admit(&r)
	if !ok {
		return nil
	}
	r = r.Clone()
	r.AddAttrs(slog.Int("suppressed", suppressed))
	return h.Handler.Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.limiter}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.limiter}
}

type limiter struct {
	limits Limits

	mu          sync.Mutex
	periodStart time.Time
	lines       map[string]int // admitted in this period, by kind
	suppressed  int
}

// admit reports whether to log r, and how many records were dropped since the previous one.
func (l *limiter) admit(r *slog.Record) (suppressed int, ok bool) {
	parts := []string{r.Message}
	for attr := range r.Attrs {
		if slices.Contains(l.limits.By, attr.Key) {
			parts = append(parts, attr.Value.String())
		}
	}
	kind := strings.Join(parts, "\x00")

	l.mu.Lock()
	defer l.mu.Unlock()
	if r.Time.Sub(l.periodStart) >= period {
		l.periodStart = r.Time
		clear(l.lines)
	}
	noRoomForKinds := l.limits.Kinds > 0 && len(l.lines) == l.limits.Kinds
	if n := l.lines[kind]; n == l.limits.Lines || n == 0 && noRoomForKinds {
		l.suppressed++
		return 0, false
	}
	l.lines[kind]++
	suppressed = l.suppressed
	l.suppressed = 0
	return suppressed, true
}
