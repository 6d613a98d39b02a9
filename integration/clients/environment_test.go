//go:build integration

package clients_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// With this setting, a hash that FIPS 140 does not approve panics. Redis names its scripts by such a hash.
func TestProgramsRunWithEnforcedFIPS(t *testing.T) {
	t.Setenv("GODEBUG", "fips140=only")
	var d daemon
	must(t, d.start("--store", sharedStoreURL()))
	t.Cleanup(d.Close)
	s := newScenario(t, node)
	for _, url := range []string{sharedStoreURL(), "holdfast://" + d.Addr()} {
		s.cli([]string{"HOLDFAST_STORE=" + url}, 0, "run", s.name, "--", "true")
		s.startOpenApp(url).call(success, "acquire", s.other("/"+url[:5]).lock)
	}
}

func TestNodePermissionModel(t *testing.T) {
	t.Parallel()
	_, err := node.build()
	must(t, err)
	const program = `const { FakeClient } = require(process.argv[1]);
new FakeClient().withLock("a", () => "locked").then(console.log, (error) => console.log(error.message));`
	for flags, want := range map[string]string{
		"--permission":                       "start Node.js with --allow-child-process",
		"--permission --allow-child-process": "locked",
	} {
		args := append(strings.Fields(flags), "--allow-fs-read="+nodeDir(), "-e", program)
		cmd := exec.CommandContext(t.Context(), "node", append(args, filepath.Join(nodeDir(), "dist/testing.js"))...)
		cmd.Env = append(os.Environ(), pathWithDaemon())
		output, err := cmd.CombinedOutput()
		if err != nil || !strings.Contains(string(output), want) || strings.Contains(string(output), "same release") {
			t.Errorf("node %s: %v, want %q in:\n%s", flags, err, want, output)
		}
	}
}
