package storepolicy

import (
	"regexp"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/driver"
)

// Whoever copies grace= from a warning must have read of the cheaper remedy first, and must learn what it costs.
func TestAdviceStatesPriceOfGrace(t *testing.T) {
	warning := TTLWarning(&driver.Info{Grace: driver.DefaultGrace}, 2*time.Hour)
	const pattern = `renewed lock needs no long TTL.*longer than the work.*grace=2h0m0s.*no lock for 2h0m2s after ` +
		`a restart or failover.*at first use`
	if !regexp.MustCompile(pattern).MatchString(warning) {
		t.Errorf("the warning %q does not match %q", warning, pattern)
	}
}
