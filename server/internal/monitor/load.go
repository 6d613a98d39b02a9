package monitor

import (
	"time"
)

// Load summarizes one caller's holders and waiters. The ages are as of the listing, and omit elections.
type Load struct {
	Holders, Waiters       int
	OldestHold, OldestWait time.Duration
}

// Loads summarizes the latest listing by the name of the access token, and asks for a new listing at the idle rate.
// It returns nil while the store cannot be listed.
//
// A label can claim any name, so a contender counts under "" unless known accepts its name.
func (m *Monitor) Loads(known func(name string) bool) map[string]Load {
	m.totalsRead.Store(true)
	if m.Status().Err != nil {
		return nil
	}
	callerOf := func(c *Contender) string {
		if caller := ParseLabel(c.Label).Caller; known(caller) {
			return caller
		}
		return ""
	}
	loads := map[string]Load{"": {}}
	for _, l := range m.Locks() {
		for _, h := range l.Holders {
			load := loads[callerOf(&h)]
			load.Holders++
			if !l.Election && !h.Released() {
				load.OldestHold = max(load.OldestHold, l.SeenAt.Sub(h.Since))
			}
			loads[callerOf(&h)] = load
		}
		for _, w := range l.Waiters {
			load := loads[callerOf(&w)]
			load.Waiters++
			if !l.Election {
				load.OldestWait = max(load.OldestWait, l.SeenAt.Sub(w.Since))
			}
			loads[callerOf(&w)] = load
		}
	}
	return loads
}
