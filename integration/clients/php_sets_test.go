//go:build integration

package clients_test

import (
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-go/holdfast/internal/wire"
)

// This file tests PHP's requests for whole sets.

// releaseResults responds to the release of two locks with the given statuses, without passing it on.
func releaseResults(statuses ...any) fault {
	return func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		fmt.Fprintf(w, `{"locks":[{"status":%d,"detail":"first"},{"status":%d,"detail":"second"}]}`, statuses...)
	}
}

// setOf returns the fields that acquire the locks of the given scenarios.
func setOf(locks ...*scenario) fields {
	var names []string
	for _, lock := range locks {
		names = append(names, lock.name)
	}
	return fields{"names": names, "ttl_ms": locks[0].lock["ttl_ms"]}
}

func setSurvivesLostResponses(s *scenario) {
	a, b := s.other("/a"), s.other("/b")
	for _, f := range []fault{
		onFirst(s.T, "/v1/acquire-many", dropResponse),
		onFirst(s.T, "/v1/release-many", dropResponse),
		onFirst(s.T, "/v1/release-many", releaseResults(503, 421)),
	} {
		d := s.connect(s.proxy(f))
		s.equal("token", d.call(success, "acquire", setOf(a, b)).Token, a.holder().Token)
		b.expectContenders(1, 0)
		d.call(success, "release")
		a.expectContenders(0, 0)
		b.expectContenders(0, 0)
	}

	d := s.connect(s.proxy(onEvery("/v1/acquire-many", dropResponse)))
	d.call("unavailable", "acquire", setOf(a, b), noWait)
	a.expectContenders(0, 0)
	b.expectContenders(0, 0)
}

// This is failedReleaseDoesNotHideLoss for a client that releases a set with one request.
func failedResultDoesNotHideLoss(s *scenario) {
	for _, statuses := range [][]any{{410, 500}, {500, 410}} {
		d := s.connect(s.proxy(onFirst(s.T, "/v1/release-many", releaseResults(statuses...))))
		d.call(success, "acquire", setOf(s.other(fmt.Sprint("/a", statuses[0])), s.other(fmt.Sprint("/b", statuses[0]))))
		d.call("lost", "release")
	}
}

func setWaitsForEachLock(s *scenario) {
	const wait = 5 * time.Second
	a, b, c := s.other("/a"), s.other("/b"), s.other("/c")
	_, releaseA := a.rival(1)
	_, releaseB := b.rival(1)
	d := s.connect()
	d.send("acquire", setOf(a, b, c), fields{"wait_ms": wait.Milliseconds()})
	hasWaitedLong := func(lock wire.Lock) bool {
		return len(lock.Waiters) == 1 && lock.Waiters[0].Age.Duration() > wait*3/5
	}
	a.await("a long wait for the first lock", hasWaitedLong)
	releaseA()
	b.await("a long wait for the second lock", hasWaitedLong)
	c.expectContenders(0, 0)
	releaseB()
	d.expect(success)

	message := s.connect().eval(fmt.Sprintf(`try { $this->client->acquireAll([%q, %q], ttl: 30, wait: 0); }
		catch (\Holdfast\Exception\LockHeldException $e) { return $e->getMessage(); }`, s.name+"/0", b.name))
	s.equal("the error names the held lock", strings.HasPrefix(fmt.Sprint(message), "lock "+b.name+" is held"), true)
}

func setStartsOverAfterLoss(s *scenario) {
	a, b := s.other("/a"), s.other("/b")
	_, release := b.rival(1)
	d := s.connect()
	d.send("acquire", setOf(a, b))
	b.awaitContenders(1, 1)
	a.breakLock()
	release()
	s.equal("token", d.expect(success).Token, a.holder().Token)
	d.call(success, "release")
}

// The set holds nothing but its own first lock, which only the daemon knows.
func setIsPartOfDeadlock(s *scenario) {
	a, b := s.other("/a"), s.other("/b")
	set, other := s.connect(), s.connect()
	const attempt = `try { %s; return 0; } catch (\Holdfast\Exception\DeadlockException) { return 1; }`
	other.call(success, "acquire", b.lock)
	set.send("eval", fields{"code": fmt.Sprintf(attempt,
		fmt.Sprintf(`$this->client->acquireAll([%q, %q], ttl: 30, wait: INF)->release()`, a.name, b.name))})
	b.awaitContenders(1, 1)
	victims := other.eval(fmt.Sprintf(attempt, fmt.Sprintf(`$this->client->acquire(%q, 30, INF)->release()`, a.name)))
	other.call(success, "release")
	s.equal("exactly one is the victim", set.expect(success).Result != victims, true)
}

func setNeedsNewDaemon(s *scenario) {
	oldDaemon := func(w http.ResponseWriter, r *http.Request, daemon http.Handler) {
		r.URL.Path = "/v1/unknown"
		daemon.ServeHTTP(w, r)
	}
	message := s.connect(s.proxy(oldDaemon)).eval(`try { $this->client->acquireAll(['a', 'b'], ttl: 30, wait: 60); }
		catch (\Holdfast\Exception\HoldfastException $e) { return $e->getMessage(); }`)
	s.equal("the error has the remedy", strings.HasSuffix(fmt.Sprint(message), "upgrade the daemon"), true)
}

// The commands for a set with long names do not fit into the socket of a child that is still a shell.
func lateChildRenewsSet(s *scenario) {
	d := s.connect()
	s.begin(d)
	d.call(success, "return")
	for _, padding := range []string{"", strings.Repeat("<", 800)} {
		var locks []*scenario
		for i := range 100 {
			locks = append(locks, s.other(fmt.Sprintf("/%03d%s", i, padding)))
		}
		d.enter("with_lock", setOf(locks...), withShortTTL)
		locks[99].await("a hold that outlasts its TTL", func(lock wire.Lock) bool {
			return len(lock.Holders) == 1 && lock.Holders[0].Age.Duration() > shortTTL+time.Second
		})
		d.call(success, "return")
		d.expectNoChild("at the end")
	}
}
