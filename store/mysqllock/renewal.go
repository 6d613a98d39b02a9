package mysqllock

import (
	"context"

	"github.com/holdfast-go/holdfast/driver"
)

// A renewal is the state of one call to Renew in the lease mode.
type renewal struct {
	holds   []*driver.Hold
	ttl     int64                  // microseconds
	expiry  int64                  // the expiry that every hold must reach; set by the first read
	results map[*driver.Hold]error // for the holds whose outcome is known
}

// run settles every hold. It needs more than one round only if a lock has more than maxEdits holds in the batch, or
// if one of the holds is concurrently renewed, released or evicted.
func (r *renewal) run(ctx context.Context, t table) error {
	r.expiry = 0 // an earlier run may have used another server's clock
	for {
		var names []string
		for _, h := range r.holds {
			if _, settled := r.results[h]; !settled {
				names = append(names, h.Name)
			}
		}
		if names == nil {
			return nil
		}
		queues, err := t.scan(ctx, nameInSQL(names))
		if err != nil {
			return err
		}
		edits, edited := r.plan(queues)
		if edited == nil {
			return nil
		}
		swapped, err := t.swap(ctx, edits)
		if err != nil {
			return err
		}
		if swapped {
			for _, h := range edited {
				r.results[h] = nil
			}
		}
	}
}

// plan settles the holds that are lost or need no write. It returns the next edits and the holds that they extend.
func (r *renewal) plan(queues []*queue) (edits map[string][]edit, edited []*driver.Hold) {
	byName := make(map[string]*queue, len(queues))
	for _, q := range queues {
		byName[q.name] = q
		if r.expiry == 0 {
			r.expiry = q.now + r.ttl
		}
	}
	edits = map[string][]edit{}
	for _, h := range r.holds {
		if _, settled := r.results[h]; settled {
			continue
		}
		q, i := byName[h.Name], -1
		if q != nil {
			i = q.find(h.Owner, h.Token)
		}
		if i < 0 || !q.isHolder(i) {
			r.results[h] = driver.ErrLost
			continue
		}
		current := q.entries[i]
		if extended := current.extended(r.expiry, r.ttl); extended == current {
			r.results[h] = nil
		} else if len(edits[h.Name]) < maxEdits {
			edits[h.Name] = append(edits[h.Name], edit{current, extended})
			edited = append(edited, h)
		}
	}
	return edits, edited
}
