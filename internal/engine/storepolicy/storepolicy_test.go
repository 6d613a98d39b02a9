package storepolicy

import (
	"regexp"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Whoever copies grace= from a warning must have read of the cheaper remedy first, and must learn what it costs.
func TestAdviceStatesPriceOfGrace(t *testing.T) {
	store := func(mode driver.PauseMode) *driver.Info {
		return &driver.Info{Grace: driver.DefaultGrace, Pauses: mode}
	}
	const (
		longTTL    = `renewed lock needs no long TTL.*longer than the work.*grace=2h0m0s.*no lock for 2h0m2s after `
		everyStart = `every start or promotion, including the first`
	)
	for _, test := range []struct{ warning, pattern string }{
		{TTLWarning(store(driver.PauseOnReport), 2*time.Hour), longTTL + everyStart},
		{TTLWarning(store(driver.PauseOnRestart), 2*time.Hour), longTTL + everyStart},
		{TTLWarning(store(""), 2*time.Hour), longTTL + `a restart or failover that can lose locks`},
		{
			PauseWarning(store(driver.PauseOnReport)),
			`renewed lock needs no long TTL.*grace=30s.*longest TTL.*no lock for 32s after ` + everyStart,
		},
	} {
		if !regexp.MustCompile(test.pattern).MatchString(test.warning) {
			t.Errorf("the warning %q does not match %q", test.warning, test.pattern)
		}
	}
}
