package drivertest

import "time"

// killedProcessCostsOneTTL has a process that held a name and waited for it many more times than anybody waits TTLs.
func killedProcessCostsOneTTL(t *test) {
	const parties = 50
	c := t.client()
	p := t.start(job{Name: t.names + "job", Parties: parties})
	p.expect("held")
	t.queued(c, "job", parties-1)
	p.kill()
	t.free(c, t.take(c, "job", 1))
}

func stoppedHolderIsToldThatItLost(t *test) {
	p := t.start(job{Name: t.names + "job", Parties: 1})
	p.expect("held")
	p.stop()
	a, b := t.client(), t.client()
	h := t.take(a, "job", 1)
	p.resume()
	p.expect("lost")
	p.expect("released")
	t.refused(b, "job", 1)
	t.free(a, h)
}

// stoppedWaiterDoesNotBelieveAnOldGrant lets a waiter's turn come and go while its process stands still.
func stoppedWaiterDoesNotBelieveAnOldGrant(t *test) {
	a, b := t.client(), t.client()
	first := t.take(a, "job", 1)
	p := t.start(job{Name: first.Name, Parties: 1})
	t.queued(a, "job", 1)
	p.stop()
	t.free(a, first)
	second := t.take(b, "job", 1)
	p.resume()
	select {
	case line := <-p.lines:
		t.Errorf("the process that was stopped says %q while another holds the name", line)
	case <-time.After(t.TTL / 2):
	}
	t.free(b, second)
	p.expect("held")
}
