//go:build integration

package helper_test

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
)

var (
	noWait = fields{"wait_ms": 0}
	hourly = fields{"hold_at_least_ms": 300_000}
	daily  = fields{"once_per": "day", "at_ms": time.Now().UnixMilli()}
)

// operations lists what an application can ask of the helper. Each works on the stores that have the features it needs,
// and is refused on the others.
var operations = []struct {
	name string
	run  func(*test)
}{
	{"Info", info},
	{"ExclusiveLock", exclusiveLock},
	{"SharedLock", sharedLock},
	{"Semaphore", semaphore},
	{"Set", set},
	{"Handle", handle},
	{"Once", runOnce},
	{"Job", job},
	{"RetryOfFailedJob", retryOfFailedJob},
	{"JobThatExits", jobThatExits},
	{"JobThatCrashes", jobThatCrashes},
	{"PeriodicJob", periodicJob},
	{"Inspect", inspect},
	{"ListLocks", listLocks},
	{"ListJobs", listJobs},
	{"Break", breakLock},
	{"CloseUnderWork", closeUnderWork},
}

// A test is one operation on one store.
type test struct {
	*testing.T
	features
	url  string
	a, b *app // on two hosts, with a prefix that belongs to the test
}

func testOperations(t *testing.T, url, row string) {
	f := documentedFeatures(t, row)
	for _, operation := range operations {
		t.Run(operation.name, func(t *testing.T) {
			x := &test{T: t, features: f, url: url}
			x.a, x.b = x.startHost(url), x.startHost(url)
			operation.run(x)
		})
	}
}

// startHost starts an application. All have the same label, so nothing may depend on telling them apart by that.
func (t *test) startHost(url string) *app {
	t.Helper()
	a := startApp(t.T, fields{"url": url, "prefix": t.Name() + "/", "label": "shop"})
	a.succeed("info", "") // opens the store, which could otherwise make a job's start too late on a busy machine
	return a
}

func info(t *test) {
	if shortest := t.a.succeed("info", "").MinTTL; shortest <= 0 {
		t.Errorf("the shortest TTL is %v", shortest)
	}
}

func exclusiveLock(t *test) {
	first := t.a.hold("lock", "a")
	t.a.end(t.a.hold("lock", "a", fields{"reentrant": true, "within": []int64{first.ID}}))
	t.b.fail("held", "lock", "a", noWait)
	waiting := t.b.call("lock", "a")
	t.a.end(first)
	second := t.b.expect(waiting, "granted", "")
	if increased := second.Token > first.Token; increased != t.has("Fencing") {
		t.Errorf("the tokens are %d and %d", first.Token, second.Token)
	}
	t.b.end(second)
}

func sharedLock(t *test) { t.testSeveralHolders("Shared", fields{"shared": true}, nil) }

func semaphore(t *test) { t.testSeveralHolders("Semaphores", fields{"limit": 2}, fields{"limit": 2}) }

// testSeveralHolders takes a lock twice in the given mode, after which a request in the excluded mode must fail.
func (t *test) testSeveralHolders(feature string, mode, excluded fields) {
	if !t.has(feature) {
		t.a.fail("unsupported", "lock", "a", mode)
		return
	}
	first, second := t.a.hold("lock", "a", mode), t.b.hold("lock", "a", mode, noWait)
	t.b.fail("held", "lock", "a", excluded, noWait)
	t.a.end(first)
	t.b.end(second)
	t.b.end(t.b.hold("lock", "a", excluded))
}

func set(t *test) {
	first := t.a.hold("lock_all", "", fields{"names": []string{"b", "c"}})
	second := t.a.expect(first.ID+1, "granted", "")
	t.b.fail("held", "lock_all", "", fields{"names": []string{"a", "c"}}, noWait)
	t.a.end(t.a.hold("lock", "a", noWait)) // the set that failed has given it back
	t.a.end(first)
	t.a.end(second)
}

func handle(t *test) {
	original := t.a.hold("lock", "a")
	lease := fields{"lease": original.ID}
	if !t.has("Detached holds") {
		t.a.fail("unsupported", "detach", "", lease)
		t.a.end(original)
		return
	}
	detached := fields{"handle": t.a.succeed("detach", "", lease).Handle}
	t.a.end(original)
	t.a.fail("held", "lock", "a", noWait)
	adopted := t.b.hold("adopt", "", detached)
	t.a.fail("held", "adopt", "", detached)
	t.b.end(adopted)
	t.a.fail("lost", "adopt", "", detached)
}

func runOnce(t *test) {
	if !t.has("Idempotency") {
		t.a.fail("unsupported", "once", "k")
		t.a.fail("unsupported", "forget", "k")
		return
	}
	t.a.end(t.a.hold("once", "k"), fields{"result": "paid"})
	if done := t.b.succeed("once", "k"); !done.Replayed || string(done.Result) != `"paid"` {
		t.Errorf("done = %+v, want a replay", done)
	}
	t.b.succeed("forget", "k")
	t.a.end(t.a.hold("once", "k"))
}

func job(t *test) {
	if !t.has("Minimum hold time") {
		if message := t.a.fail("unsupported", "job", "report", hourly).Error.Message; !strings.Contains(message, "cron") {
			t.Errorf("message = %q, want one that names the remedy", message)
		}
		return
	}
	running := t.a.hold("job", "report", hourly)
	t.b.fail("held", "job", "report", hourly)
	t.a.end(running)
	t.a.fail("held", "job", "report", hourly)
	t.b.fail("held", "job", "report", hourly)
}

func retryOfFailedJob(t *test) {
	if !t.has("Minimum hold time") {
		return
	}
	t.a.end(t.a.hold("job", "report", hourly), fields{"error": "boom"})
	if message := t.a.fail("other", "job", "report", hourly).Error.Message; !strings.HasSuffix(message, "boom") {
		t.Errorf("message = %q, want one that quotes the failure", message)
	}
	t.b.fail("held", "job", "report", hourly)
	t.b.fail("other", "job", "report", hourly, fields{"retry": true})

	// An operator frees the lock, and the other host repeats the job. Without tokens, only a label tells the runs apart.
	if !t.has("Break") {
		return
	}
	var label fields
	if !t.has("Fencing") {
		label = fields{"label": "web-2"}
	}
	t.a.succeed("break", "report")
	t.b.end(t.b.hold("job", "report", hourly, label))
	t.a.fail("held", "job", "report", hourly)
}

// jobThatExits is a script that runs a short job.
func jobThatExits(t *test) {
	if !t.has("Minimum hold time") {
		return
	}
	t.a.end(t.a.hold("job", "report", hourly))
	t.a.exit()
	t.b.fail("held", "job", "report", hourly)
}

func jobThatCrashes(t *test) {
	if !t.has("Minimum hold time") {
		return
	}
	const ttl = 5 * time.Second
	crashing := t.a
	if shortest := t.a.succeed("info", "").MinTTL; shortest.Duration() > ttl { // the TTL is that of the session
		crashing = t.startHost(t.url + "?ttl=" + ttl.String())
	}
	brief := fields{"ttl_ms": ttl.Milliseconds()}
	crashing.hold("job", "report", hourly, brief)
	crashing.hold("lock", "ordinary", brief)
	crashing.crash()
	t.b.end(t.b.hold("lock", "ordinary")) // so only the minimum can still keep the job's lock
	t.b.fail("held", "job", "report", hourly)
}

func periodicJob(t *test) {
	if !t.has("Idempotency") {
		t.a.fail("unsupported", "job", "report", daily)
		return
	}
	t.a.end(t.a.hold("job", "report", daily), fields{"error": "boom"})
	t.b.end(t.b.hold("job", "report", daily))
	if done := t.a.succeed("job", "report", daily); !done.Replayed {
		t.Errorf("done = %+v, want a skip", done)
	}
}

func inspect(t *test) {
	// A forced release needs a lookup, so memcached has that although it cannot list its locks.
	if !t.has("List", "Break") {
		t.b.fail("unsupported", "inspect", "a")
		return
	}
	grant := t.a.hold("lock", "a", fields{"label": "web-1"})
	holders := t.b.succeed("inspect", "a").Holders
	if len(holders) != 1 || holders[0].Label != "web-1" || holders[0].Token != grant.Token {
		t.Errorf("holders = %+v, want the one with the token %d", holders, grant.Token)
	}
	t.a.end(grant)
}

func listLocks(t *test) {
	if !t.has("List") {
		t.b.fail("unsupported", "list_locks", "")
		return
	}
	for _, name := range []string{"orders/2", "orders/1", "invoices/1"} {
		defer t.a.end(t.a.hold("lock", name))
	}
	done := t.b.succeed("list_locks", "", fields{"prefix": "orders/", "limit": 1})
	if len(done.Locks) != 1 || done.Locks[0].Name != "orders/1" || len(done.Locks[0].Holders) != 1 || !done.More {
		t.Errorf("done = %+v, want the first of two orders", done)
	}
}

func listJobs(t *test) {
	if !t.has("Idempotency") {
		if message := t.b.fail("unsupported", "list_jobs", "").Error.Message; !strings.Contains(message, "no job records") {
			t.Errorf("message = %q, want one that says what the store lacks", message)
		}
		return
	}
	for _, name := range []string{"backup", "report"} {
		t.a.end(t.a.hold("job", name, hourly))
	}
	storetest.WaitFor(t, "the job's record", func() bool {
		listed := t.b.succeed("list_jobs", "", fields{"prefix": "rep"}).Jobs
		return len(listed) == 1 && listed[0].Name == "report"
	})
}

func breakLock(t *test) {
	grant := t.a.hold("lock", "a")
	if !t.has("Break") {
		t.b.fail("unsupported", "break", "a")
		t.a.end(grant)
		return
	}
	if removed := t.b.succeed("break", "a", fields{"reason": "stuck"}).Removed; removed != 1 {
		t.Errorf("removed %d holders, want 1", removed)
	}
	t.b.end(t.b.hold("lock", "a"))
}

// closeUnderWork closes a client object that shares its connections, and at the same time one that does not.
func closeUnderWork(t *test) {
	staying := t.a.open(2)
	kept := t.a.hold("lock", "kept", staying)
	working := map[*app]event{t.a: t.a.hold("lock", "a"), t.b: t.b.hold("lock", "b")}
	closing := map[*app]int64{t.a: t.a.call("close", ""), t.b: t.b.call("close", "")}
	for host, grant := range working {
		host.expect(closing[host], "done", "")
		host.expect(grant.ID, "done", "lost")
	}
	for _, name := range []string{"a", "b"} {
		t.a.fail("held", "lock", name, staying, noWait)
	}
	t.a.end(kept)
}
