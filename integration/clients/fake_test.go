//go:build integration

package clients_test

import "time"

func fakeHoldsLockForSomebodyElse(s *scenario) {
	d := startDriver(s.T, s.lang, fields{"fake": true, "prefix": "shop/"}, "HOLDFAST_PREFIX=unused/")
	lock, noWait := named(s.name), fields{"wait_ms": 0}
	d.call(success, "hold", lock)
	d.call(success, "hold", lock)
	s.equal("holder", d.call("held", "acquire", s.lock, noWait).Holder, "another process")
	d.call("held", "acquire", s.lock, noWait, reentrant, fields{"shared": true})
	s.equal("holders", len(d.call(success, "inspect", lock).Holders), 1)
	job := d.call(success, "run_job", s.lock, fields{"hold_at_least_ms": time.Hour.Milliseconds()})
	s.equal("job", job, reply{Result: false})

	d.call(success, "lose", lock)
	d.enter("with_lock", s.lock, noWait)
	d.call(success, "hold", lock)
	d.awaitLoss()
	d.call("lost", "return")
	s.equal("next holder", d.call("held", "acquire", s.lock, noWait).Holder, "another process")

	d.call(success, "hold", named("once/"+s.name))
	d.call("held", "once", s.key, fields{"key": s.name}, noWait)
}
