package console

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-go/holdfast"
	"github.com/holdfast-go/holdfast/internal/fixtures/storetest"
	"github.com/holdfast-go/holdfast/server/internal/monitor"
)

func TestDoubleSubmissionBreaksOnce(t *testing.T) {
	run(t, func(f *fixture) {
		f.signIn(admin)
		f.hold("worker", "a", time.Hour)
		form := f.get("lock?name=a").form("typed", "a", "reason", "stuck")
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				if r := f.post("lock?name=a", form); r.Code != http.StatusSeeOther {
					f.Errorf("status = %d, want 303: %s", r.Code, r.text())
				}
			})
		}
		wg.Wait()
		f.get("log").want(200, "1 record")
	}, admin)
}

func TestBreakingOneReaderNamesNoSuccessor(t *testing.T) {
	run(t, func(f *fixture) {
		for _, label := range []string{"r1", "r2", "r3"} {
			f.hold(label, "a", time.Hour, holdfast.Shared())
		}
		f.post("lock?name=a", f.get("lock?name=a").form("typed", "a", "reason", "stuck")).want(303)
		f.get("lock?name=a").want(200, "You broke the lock", "It now has 2 holders and 0 waiters.").without("holds it now")
	})
}

func TestLockIsUnknownInOutage(t *testing.T) {
	run(t, func(f *fixture) {
		f.hold("worker", "seen", time.Hour)
		advance(4 * time.Second)
		f.store.SetDown(true)
		advance(25 * time.Second)
		f.get("lock?name=unseen").want(200, "It is unknown who holds this lock.", "Queue Unknown").
			without("queue is empty", "is free")
		f.get("lock?name=seen").want(200, "This is the lock as of 00:00:0", "Held by worker for 3.0s", "Queue Unknown",
			"cannot see whether the holder still renews").without("expires in", "data-ticks")
		f.get("").want(200, "As of 00:00:03").without("data-ticks")
		f.get("?q=unseen").want(200, "It is unknown which locks are held now.").without("No active locks")
	})
}

func TestEveryHolderAndWaiterCanBeFound(t *testing.T) {
	run(t, func(f *fixture) {
		for i := range 25 + 120 {
			f.hold(fmt.Sprintf("web-%d/app[7]", i+1), "pool", time.Hour, holdfast.Limit(25))
			advance(time.Millisecond)
		}
		advance(4 * time.Second)
		f.get("?q=web-145/").want(200, "1 lock")
		f.get("lock?name=pool").want(200, "1–20 of 25 holders Next", "1–100 of 120 waiters Next")
		f.get("lock?name=pool&holders=2&queue=2").want(200, "21–25 of 25 holders", "Host web-25", "120 web-145/app")
		f.get("lock?name=pool&q=WEB-145").want(200, "1 waiter found, out of 120", "120 web-145/app")

		// The form works although its holder is not on the first page.
		form := f.get("lock?name=pool&q=web-25/").want(200, "1 holder found").form("reason", "stuck")
		f.post("lock?name=pool", form).want(422, "This does not match")
		form.Set("typed", "pool")
		f.post("lock?name=pool", form).want(303)
		f.get("log").want(200, "removed web-25/app")
	})
}

func TestLinkToLocksOfHostMatchesOnlyThatHost(t *testing.T) {
	run(t, func(f *fixture) {
		for _, host := range []string{"web1", "myweb1", "web10"} {
			f.hold(host+"/app[7]", "on/"+host+"/x", time.Hour)
		}
		advance(4 * time.Second)
		f.get("lock?name=on/web1/x").want(200, "All locks on web1").wantLink("./?q=host%3Aweb1")
		f.get("?q=host%3Aweb1").want(200, "on/web1/x", "1 lock")
	})
}

// The store does not see a hand-off between goroutines, so the form still applies, and the later goroutine loses.
func TestBreakAfterHandOffEndsTheClientsHold(t *testing.T) {
	run(t, func(f *fixture) {
		client := f.client("web-1/checkout[7]")
		first, err := client.Acquire(f.Context(), "stock")
		f.must(err)
		next := make(chan *holdfast.Lease, 1)
		go func() {
			lease, _ := client.Acquire(f.Context(), "stock")
			next <- lease
		}()
		synctest.Wait()
		form := f.get("lock?name=stock").form("typed", "stock", "reason", "stuck")
		f.must(first.Release())
		second := <-next
		if second.Token() == first.Token() || !monitor.SameGrant(first.Token(), second.Token()) {
			t.Fatalf("the tokens %d and %d show no hand-off", first.Token(), second.Token())
		}

		f.post("lock?name=stock", form).want(303)
		f.get("lock?name=stock").want(200, "The lock is free.", "web-1/checkout[7] was removed by local")
		<-second.Context().Done()
		storetest.WantError(t, "the second lease", context.Cause(second.Context()), holdfast.ErrLost)

		// A new grant to the same client is another holder.
		third, err := client.Acquire(f.Context(), "stock")
		f.must(err)
		f.post("lock?name=stock", form)
		f.must(third.Release())
	})
}
