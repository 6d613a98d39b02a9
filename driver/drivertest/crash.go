package drivertest

import "time"

// killedProcessCostsOneTTL kills a process with a holder and many waiters. If they expired one after another, the final
// acquire would time out.
func killedProcessCostsOneTTL(t *test) {
	const contenders = 50
	c := t.client()
	p := t.start(job{Name: t.prefix + "job", Contenders: contenders})
	p.expect("held")
	t.awaitWaiters(c, "job", contenders-1)
	p.kill()
	t.mustRelease(c, t.mustAcquire(c, "job", 1))
}

func pausedHolderDetectsLoss(t *test) {
	p := t.start(job{Name: t.prefix + "job", Contenders: 1})
	p.expect("held")
	p.pause()
	a, b := t.client(), t.client()
	h := t.mustAcquire(a, "job", 1)
	p.resume()
	p.expect("lost")
	p.expect("released")
	t.wantHeld(b, "job", 1)
	t.mustRelease(a, h)
}

// pausedWaiterRejectsStaleGrant lets a waiter's grant arrive and expire while its process is paused.
func pausedWaiterRejectsStaleGrant(t *test) {
	a, b := t.client(), t.client()
	first := t.mustAcquire(a, "job", 1)
	p := t.start(job{Name: first.Name, Contenders: 1})
	t.awaitWaiters(a, "job", 1)
	p.pause()
	t.mustRelease(a, first)
	second := t.mustAcquire(b, "job", 1)
	p.resume()
	select {
	case line := <-p.lines:
		t.Errorf("the resumed process reported %q while another client held the lock", line)
	case <-time.After(t.TTL / 2):
	}
	t.mustRelease(b, second)
	p.expect("held")
}
