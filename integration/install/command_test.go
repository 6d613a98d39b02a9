//go:build install && linux

package install_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
)

// Each of these applications takes a lock, runs a daily job and makes an idempotent call.
const (
	pythonTour = `import holdfast

locks = holdfast.Client()
with locks.lock("invoices", wait=60):
    print("locked")
locks.run_job("report", lambda _: print("reported"), once_per="day", zone=ZONE)
print(locks.once("payment/1", lambda _: print("charged") or "receipt"))
`

	nodeTour = `import { Client } from "holdfast-client";

const locks = new Client();
await locks.withLock("invoices", { waitMs: 60_000 }, () => console.log("locked"));
await locks.runJob("report", { oncePer: "day", zone: ZONE }, () => console.log("reported"));
console.log(await locks.once("payment/1", () => (console.log("charged"), "receipt")));
`
)

// atNoon gives one of those applications a time zone in which the day does not end during the test.
func atNoon(application string) string {
	return strings.Replace(application, "ZONE", fmt.Sprintf(`"Etc/GMT%+d"`, time.Now().UTC().Hour()-12), 1)
}

// checkTour runs one of those applications twice, and then the CLI at the given path. It uses one variable, and
// neither a server nor Go.
func (u *user) checkTour(t *testing.T, application, cli string) {
	t.Helper()
	u.expectFailure(t, "go version", "not found")
	store := "export HOLDFAST_STORE=file://" + u.run(t, `printf %s "$(mktemp -d -p ~)"`) + "/locks\n"
	for _, want := range []string{"locked\nreported\ncharged\nreceipt\n", "locked\nreceipt\n"} {
		if got := u.run(t, store+application); got != want {
			t.Errorf("%s\noutput = %q, want %q", application, got, want)
		}
	}
	if got := u.run(t, store+cli+" jobs --exit-code"); !regexp.MustCompile(`(?m)^report\b.* ok\b`).MatchString(got) {
		t.Errorf("%s jobs does not list the successful run:\n%s", cli, got)
	}
}

// checkCommand checks that a job gets the same from the installed command as from the program itself. The job prints
// what a launcher could change: ignored signals, the locale, a descriptor, and an argument that is not UTF-8.
func (u *user) checkCommand(t *testing.T, cli string) {
	t.Helper()
	const job = `sh -c 'grep SigIgn /proc/$$/status; echo "${LC_CTYPE-unset}" >&7; printf %s "$0" | od -An -tx1' ` +
		`"$(printf '\377')" 7>&1 </dev/null`
	const asCron = "env -u LANG nohup "
	want := u.run(t, asCron+job)
	got := u.run(t, asCron+cli+` --store "$STORE_URL" run --quiet command -- `+job)
	if got != want {
		t.Errorf("under %s, the job printed:\n%swant:\n%s", cli, got, want)
	}
}
