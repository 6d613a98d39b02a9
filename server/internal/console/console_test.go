package console

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/once"
	"github.com/holdfast-go/holdfast/server/internal/auth"
	"github.com/holdfast-go/holdfast/server/internal/leases"
	"github.com/holdfast-go/holdfast/server/internal/service"
)

func TestFindAndBreakStuckLock(t *testing.T) {
	run(t, func(f *fixture) {
		const name, path = "stock/1", "lock?name=stock/1"
		f.get("").want(200, "All is well", "No locks are held.")
		for range 6 {
			f.hold("web-1/checkout[841]", name, 4*time.Second)
			advance(4 * time.Second)
		}
		f.hold("wh-2/sync[2213]", name, time.Hour)
		advance(10 * time.Second)
		f.hold("web-1/checkout[841]", name, time.Hour)
		advance(75 * time.Second)
		f.get("").want(200, "1 lock needs attention", "1 waiting for 1m 15s. Held by wh-2/sync for 1m 25s (typically")

		page := f.get(path).want(200, "Use caution", "web-1/checkout is next in the queue.", "wh-2/sync keeps running")
		f.post(path, page.form("csrf", "guessed")).want(403)
		f.post(path, page.form("typed", "stock")).want(422, "This does not match", "Enter a reason")
		form := page.form("typed", name, "reason", "stuck")
		f.post(path, form).want(303).wantHeader("Location", "./lock?name=stock%2F1")
		advance(time.Second)
		f.get(path).want(200, "You broke the lock at", "Held by web-1/checkout for 1.0s",
			"wh-2/sync may not have noticed yet.", "wh-2/sync[2213] was removed by local: “stuck”")
		f.post(path, form).want(409, "Nothing was changed")
		advance(30 * time.Second)
		f.get(path).want(200, "The lease held by wh-2/sync has expired.")
		f.get("log").want(200, "local removed wh-2/sync[2213] stock/1 stuck")
		f.get("overview").want(200, "1 seen since", "broken by local")
		f.get("?lang=zh").want(303)
		for _, path := range []string{"", path, "overview", "once", "log"} {
			f.get(path).want(200, "审计日志").without("%!")
		}
	})
}

func TestExpiryIsReportedOnce(t *testing.T) {
	run(t, func(f *fixture) {
		id := f.acquire("crashed", "a")
		f.hold("impatient", "a", 10*time.Second)
		advance(20 * time.Second)
		f.get("").want(200, "not renewed, expires in 10s")
		f.get("lock?name=a").want(200, "The lock expires in 10s.", "impatient left the queue after 1")
		advance(5 * time.Minute)
		_, _ = leases.New(f.svc).Renew(f.Context(), auth.Local, id, 0)
		advance(time.Second)
		f.get("lock?name=a").want(200, "The lock is free.", "crashed lost the lock after 30s")
		f.get("overview").want(200, "1 seen since", "lost by crashed")
	})
}

func TestHoldsBetweenPolls(t *testing.T) {
	run(t, func(f *fixture) {
		for range 3 {
			id := f.acquire("worker", "a")
			advance(100 * time.Millisecond)
			f.release(id, 0)
			_, _ = leases.New(f.svc).Renew(f.Context(), auth.Local, id, 0) // rejected, but not a loss
		}
		advance(time.Minute)
		f.get("lock?name=a").want(200, "3 holds since 00:00:00, longest 0.1s").without("lost the lock")
		f.get("overview").want(200, "3 per minute", "None seen")
	})
}

func TestHoldTimeExcludesWait(t *testing.T) {
	run(t, func(f *fixture) {
		f.hold("first", "a", 40*time.Second)
		f.hold("second", "a", time.Hour)
		advance(50 * time.Second)
		f.get("lock?name=a").want(200, "Held by second for 11s.") // since the last poll before the grant
		f.startReplica()
		f.get("lock?name=a").want(200, "Held by second for at most 50s.").without("acquired the lock")
	})
}

func TestDelayedReleaseIsNotALoss(t *testing.T) {
	run(t, func(f *fixture) {
		f.signIn(admin)
		id := f.acquire("cron", "a")
		advance(4 * time.Second)
		f.release(id, time.Minute)
		f.startReplica()
		advance(50 * time.Second)
		f.get("").want(200, "All is well", "released, free in 10s").without("not renewed")
		f.get("lock?name=a").want(200, "Last held by cron", "may let a job run twice").without("keeps running")
		advance(time.Minute)
		f.get("overview").want(200, "None seen")
	}, admin)
}

func TestTimelineFitsHistory(t *testing.T) {
	run(t, func(f *fixture) {
		advance(5*time.Minute + 25*time.Second)
		f.hold("worker", "a", 3*time.Hour)
		advance(12 * time.Second)
		page := f.get("lock?name=a").want(200, "00:05:25"+"00:05:27")
		if !strings.Contains(page.Body.String(), `<rect x="0%" y="0%" width="100%" height="100%"`) {
			f.Errorf("the only hold does not fill the timeline: %s", page.Body)
		}
		advance(2 * time.Hour)
		f.get("lock?name=a").want(200, "01:06"+"01:15")
	})
}

func TestHeadlineReportsFailingStore(t *testing.T) {
	run(t, func(f *fixture) {
		for _, setFault := range []func(bool){f.store.readOnly.Store, f.store.SetDown} {
			setFault(true)
			advance(5 * time.Second)
			f.get("").want(200, "Locks cannot be acquired").without("All is well", "healthy")
			setFault(false)
			advance(5 * time.Second)
			f.get("").want(200, "All is well")
		}
	})
}

func TestHeadlineExplainsPause(t *testing.T) {
	run(t, func(f *fixture) {
		f.store.Pause(32 * time.Second)
		advance(2 * time.Second)
		f.get("").want(200, "Grants are paused for another 3", "simulates a failover", "Memory store paused").
			without("All is well", "failing")
		advance(32 * time.Second)
		f.get("").want(200, "All is well")
	})
}

func TestClusterMembers(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("overview").want(200).without("cluster")
		f.members = []service.Member{
			{Name: "a", Address: "a:1", Healthy: true, Leader: true},
			{Name: "b", Address: "b:1", Healthy: true, Self: true},
			{Name: "c", Address: "c:1", Problem: "unreachable"},
		}
		advance(time.Second)
		f.get("").want(200, "The cluster is degraded", "2 of 3 members healthy")
		f.get("overview").want(200, "a a:1 leader", "b b:1 follower (this daemon)", "c c:1 unreachable")
	})
}

func TestWithoutResultStore(t *testing.T) {
	run(t, func(f *fixture) {
		f.store.results = nil
		f.get("once").want(200, "This store cannot list idempotency keys.")
		f.get("log").want(200, "This store cannot save audit records.")
	})
}

func TestIdempotencyKeys(t *testing.T) {
	run(t, func(f *fixture) {
		locks, err := holdfast.New(f.store, nil)
		f.check(err)
		defer locks.Close()
		do := func(key string, atMostOnce bool, work func(context.Context) (string, error)) {
			defer func() { _ = recover() }()
			_, _ = once.Do(f.Context(), &once.Runner{Locks: locks, Results: f.store.results, AtMostOnce: atMostOnce}, key, work)
		}
		for i := range 60 {
			do("a/"+strconv.Itoa(i), false, func(context.Context) (string, error) { return "secret", nil })
		}
		do("orders/crashed", true, func(context.Context) (string, error) { panic("crash") })
		do("orders/large", true, func(context.Context) (string, error) { return strings.Repeat("x", once.MaxSize), nil })
		finish := make(chan string)
		defer close(finish)
		go do("orders/slow", true, func(context.Context) (string, error) { return <-finish, nil })
		advance(time.Minute)

		f.signIn(admin)
		f.get("once").want(200, "1 at-most-once run was interrupted.", "1–50 of 63 keys").without("secret")
		f.get("once?page=2").want(200, "51–63 of 63 keys")
		f.get("once?q=a/5&show=done&sort=name").want(200, "11 keys", "a/5 done")
		f.signIn(viewer)
		f.get("once").want(200, "All 3", "crashed interrupted", "large done, no result", "slow running")
	}, admin, viewer)
}

func TestStreamSendsOnlyChanges(t *testing.T) {
	run(t, func(f *fixture) {
		f.hold("worker", "orders/42", 20*time.Second)
		advance(4 * time.Second)
		events := f.stream(time.Minute).want(200, "orders/42", "No locks are held.")
		events.wantHeader("X-Accel-Buffering", "no")
		if n := strings.Count(events.Body.String(), `hx-target="#list"`); n != 2 {
			f.Errorf("the list was sent %d times, want 2", n)
		}
	})
}
