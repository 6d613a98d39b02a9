package main

import (
	"fmt"
	"strings"
	"testing"
)

// This test needs the option -d of GNU date.
func TestGuideDailyKeySurvivesSummerTime(t *testing.T) {
	e := newDaemonEnv(t)
	for _, page := range []string{"cron-jobs.md", "idempotency.md"} {
		date := strings.ReplaceAll(findInGuide(t, page, `"report/\$\((.*)\)"`), `\%`, "%")
		// These are two successive midnights in London, with the same date in UTC.
		for _, midnight := range []string{"2027-03-28T00:00Z", "2027-03-28T23:00Z"} {
			script := fmt.Sprintf(`holdfast once "%s/$(%s -d %s)" -- echo %[3]s`, page, date, midnight)
			e.launch("sh", "-c", script).wantExit(0, midnight)
		}
	}
}
