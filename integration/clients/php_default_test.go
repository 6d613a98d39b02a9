//go:build integration

package clients_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-go/holdfast/internal/fixtures/proctest"
)

// This file tests that renewing by default harms no caller. Its scenarios are rows of TestPHPScenariosWithAutoRenew.

func setSharesProcesses(s *scenario) {
	var names []string
	for i := range 101 {
		names = append(names, fmt.Sprintf("%s/%03d", s.name, i))
	}
	d := s.connect()
	d.enter("with_lock", fields{"names": names}, withShortTTL)
	s.equal("children", len(proctest.Children(d.process.Pid)), 2)

	// Each lease ends alone.
	d.eval(`$this->stack[0]->leases[0]->detach();`)
	s.other("/001").breakLock()
	s.other("/000").awaitContenders(0, 0)
	d.eval(`sleep(1);`) // the others were granted a little later, and would have expired by now
	ended := d.eval(`return array_keys(array_filter($this->stack[0]->leases, fn ($lease) => !$lease->verify()));`)
	s.equal("leases that have ended", ended, []any{0.0, 1.0})
	d.call("lost", "return")
	d.expectNoChild("at the end")
}

// Once a child has worked, the next ones stay shells until shortly before their first renewal.
func lateChildRenews(s *scenario) {
	d := s.connect()
	s.begin(d)
	d.call(success, "return")
	d.enter("with_lock", s.lock)
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", d.renewer()))
	must(s.T, err)
	s.equal("the child of a short lock", filepath.Base(program), "bash")
	d.call(success, "return")

	// This lease is overdue for renewal when its callback begins.
	d.call(success, "acquire", s.lock, withShortTTL, fields{"auto_renew": false})
	d.eval(`sleep(2); $this->client->withLease(array_pop($this->stack), fn () => sleep(4));`)
	d.expectNoChild("at the end")
}

func waitForAllChildrenEnds(s *scenario) {
	d := s.connect()
	d.enter("with_lock", s.lock, withShortTTL)
	d.enter("with_lock", s.other("/inner").lock, withShortTTL)
	d.eval(`if (pcntl_fork() === 0) {
			exit(sleep(1));
		}
		while (pcntl_wait($status) > 0) {
		}`)
	d.expectNoChild("after the wait")
	d.keepHolding(shortTTL)
	d.call(success, "return")

	// The orphans still end with their leases, and with their application.
	d.call(success, "check")
	must(s.T, d.process.Kill())
	s.awaitContenders(0, 0)
}

func killedAdopterGivesWay(s *scenario) {
	first, second := s.connect(), s.connect()
	first.call(success, "acquire", s.lock, withShortTTL)
	handle := first.detach()
	first.call(success, "adopt", handle)
	first.keepHolding(shortTTL)
	second.call("held", "adopt", handle)

	must(s.T, first.process.Kill())
	servers.second.post(s.T, "/v1/renew", fields{"id": handle["handle"], "ttl_ms": longTTL.Milliseconds()}, nil)
	waitFor(s.T, "the handle to be free", func() bool {
		second.send("adopt", handle)
		return second.receive().Error != "held"
	})
	second.call(success, "release")
}

// A payment outlasts its TTL in one request, and its retry arrives in another. The first request of the worker has
// shown that a child works, so with APCu this one's child starts late.
func TestPHPSlowPaymentUnderFPMRunsOnce(t *testing.T) {
	t.Parallel()
	fpm := startFPM(t)
	s := newScenario(t, php)
	must(t, s.other("/first").phpEnding(fpm, "pay", servers.first.url()).Run())

	slow := s.phpEnding(fpm, "pay slowly", servers.first.url())
	var output strings.Builder
	slow.Stdout = &output
	must(t, slow.Start())
	waitFor(t, "the payment to outlast its TTL", func() bool {
		holders := servers.second.inspect(t, "once/"+s.name).Holders
		return len(holders) == 1 && holders[0].Age.Duration() > shortTTL
	})
	retry, _ := s.phpEnding("", "pay", servers.first.url()).CombinedOutput()
	must(t, slow.Wait())
	s.equal("the payment was made", strings.Contains(output.String(), "charged"), true)
	s.equal("its retry was made too", strings.Contains(string(retry), "charged"), false)
}
