//go:build integration && !portable

package supervise

import (
	"os/exec"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/tier"
)

// TestPortableBuild tests the code for macOS on Linux. It runs the tests of this package and of the CLI again, with
// the process group in place of the subreaper.
func TestPortableBuild(t *testing.T) {
	tier.Slow(t)
	// These slow tests concern what happens before any command starts.
	const unrelated = "^Test(Doctor|ListingsReportPause|PauseIsExplained|CronWaitsForPause|MessagesOmit|UsageErrors)"
	test := exec.CommandContext(t.Context(), "go", "test", "-tags=portable", "-count=1", "-shuffle=on", "-p=1",
		"-vet=off", "-skip="+unrelated, ".", "../../holdfast")
	if output, err := test.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", test, err, output)
	}
}
