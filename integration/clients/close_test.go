//go:build integration

package clients_test

import (
	"time"
)

func closeClient(s *scenario) {
	d := s.connect()
	if !s.lang.isPHP() {
		closeInterruptsOtherCallers(s, d)
		d.call(success, "open", fields{"urls": []string{servers.first.url()}})
	}

	// Work that does not stop keeps its lock.
	token := d.enter("with_lock", s.lock)
	d.call(success, "close")
	s.equal("token", s.holder().Token, token)
	other := s.other("/other")
	d.call("closed", "acquire", other.lock)
	d.call("closed", "inspect", named(s.name))
	d.call(success, "close")
}

func closeInterruptsOtherCallers(s *scenario, d *driver) {
	holder := d.as("holder")
	holder.enter("with_lock", s.lock)
	holder.send("await_loss")
	holder.send("return")

	taken := s.other("/taken")
	taken.rival(1)
	waiters := d.crowd("waiter", 2) // one at the daemon and one in the local queue
	for _, waiter := range waiters {
		waiter.send("acquire", taken.lock)
	}
	d.awaitContenders(taken.name, 1, len(waiters))

	d.call(success, "close")
	for _, waiter := range waiters {
		waiter.expect("closed")
	}
	holder.expect(success)
	holder.expect(success) // the work finished under its lock
	s.awaitContenders(0, 0)
	taken.awaitContenders(1, 0)
}

func exit(s *scenario) {
	if s.lang.name == "java" {
		s.Skip("the Java client releases nothing at exit")
	}
	// In PHP, exit skips the ends of blocks, and a lease from acquire may have been handed to another process.
	op := "acquire"
	if s.lang.isPHP() {
		op = "with_lock"
	}
	d := s.connect()
	job := s.other("/job")
	d.call(success, op, s.lock)
	d.call(success, op, job.lock, fields{"hold_at_least_ms": time.Hour.Milliseconds()})
	d.exit()
	s.expectContenders(0, 0)
	if left := job.holder().ExpiresIn.Duration(); left < 58*time.Minute {
		s.Errorf("the lock with a minimum hold time expires in %v, want about an hour", left)
	}
}
