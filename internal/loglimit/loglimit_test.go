package loglimit

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func newLogger(limits Limits) (*slog.Logger, *strings.Builder) {
	out := &strings.Builder{}
	return New(slog.New(slog.NewTextHandler(out, nil)), limits), out
}

func wantLines(t *testing.T, out *strings.Builder, text string, want int) {
	t.Helper()
	if got := strings.Count(out.String(), text); got != want {
		t.Errorf("%d lines with %q, want %d:\n%s", got, text, want, out)
	}
}

func TestFloodDoesNotHideAnotherKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, out := newLogger(Limits{Lines: 5, By: []string{"caller"}})
		for i := range 100 {
			log.With("derived", true).Warn("rejected", "caller", "flood", "attempt", i)
		}
		log.Warn("rejected", "caller", "other")
		log.Warn("failed", "caller", "flood")
		wantLines(t, out, "msg=rejected derived=true caller=flood", 5)
		wantLines(t, out, "msg=rejected caller=other suppressed=95", 1)
		wantLines(t, out, "msg=failed caller=flood suppressed=0", 1)
	})
}

func TestKindsAreLimitedForOneMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, out := newLogger(Limits{Lines: 2, Kinds: 20})
		for i := range 1000 {
			log.Warn(fmt.Sprint("message", i/10))
		}
		time.Sleep(time.Minute - time.Nanosecond)
		log.Warn("message0")
		wantLines(t, out, "msg=message", 40)

		time.Sleep(time.Nanosecond)
		log.Warn("message0")
		wantLines(t, out, "msg=message0 suppressed=809", 1)
	})
}
