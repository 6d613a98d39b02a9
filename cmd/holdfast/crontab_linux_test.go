//go:build integration

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

// startCron starts Debian's cron in a mount namespace, where it sees only the given crontab.
func (e *env) startCron(crontab string) {
	e.Helper()
	must(e, os.WriteFile(filepath.Join(e.dir, "crontab"), []byte(crontab), 0o600))
	const script = `for d in /run /etc/cron.d /var/spool/cron/crontabs; do mount -t tmpfs -o mode=700 none $d; done
		cp crontab /etc/cron.d/test
		mount --bind /dev/null /etc/crontab
		exec /usr/sbin/cron -f`
	p := e.launch("unshare", "--mount", "sh", "-ec", script)
	e.Cleanup(func() {
		if e.Failed() {
			e.Logf("cron, which scripts/install-test-deps installs, printed: %s", p.text())
		}
	})
}

func TestCrontabLines(t *testing.T) {
	e := newFileEnv(t)
	crontab := "PATH=" + filepath.Dir(binary) + ":/usr/bin:/bin\n"
	lines := map[*env]string{}
	rests := []string{"> out", "| gzip > out", "", ">> out", "> out 2>&1", "> /dev/null", "| logger", "&& true"}
	for _, rest := range rests {
		line := &env{t, "file://" + storetest.DiskDir(t), t.TempDir()}
		lines[line] = rest
		crontab += fmt.Sprintf("HOLDFAST_STORE=%s\n@reboot root cd %s; %s; touch ended\n",
			line.store, line.dir, jobBefore(rest, "--once-per day"))
	}
	e.startCron(crontab)
	for line, rest := range lines {
		line.waitFor("the line with "+rest, func() bool {
			_, err := os.Stat(filepath.Join(line.dir, "ended"))
			return err == nil
		})
		line.wantRefusal(outputLines[rest])
	}
}

func TestJobThatLeavesGPGAgentEnds(t *testing.T) {
	e := newFileEnv(t)
	home, err := os.MkdirTemp("", "gpg") // short, because it will contain sockets
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(home) })
	args := strings.Fields("cron --one-host --once-per day job -- gpg-agent --daemon --homedir " + home)
	e.start(args...).wantExit(0, `terminating leftover processes: "gpg-agent"`)
	e.start("jobs", "--exit-code").wantExit(0, "succeeded")
}
