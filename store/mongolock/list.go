package mongolock

import (
	"context"
	"iter"
	"slices"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/holdfast-go/holdfast/driver"
)

const pageSize = 1000

// List implements [driver.Store].
func (s *store) List(ctx context.Context, prefix string, exact bool) iter.Seq2[driver.LockInfo, error] {
	return func(yield func(driver.LockInfo, error) bool) {
		for after := ""; ; {
			filter := bson.M{"active": withPrefix(prefix, after)}
			if exact {
				filter = bson.M{"_id": prefix}
			}
			locks, err := find[lock](ctx, s.conn, s.gate.Do, locksCollection, pageSize, bson.M{
				"filter": filter, "sort": bson.M{"active": 1}, "projection": bson.M{"holders": 1, "queued": 1, "now": "$$NOW"},
			})
			var waiters map[string][]entry
			if err == nil {
				waiters, err = s.waitersOf(ctx, locks)
			}
			if err != nil {
				yield(driver.LockInfo{}, err)
				return
			}
			for _, l := range locks {
				info := describe(l, waiters[l.Name])
				if len(info.Holders)+len(info.Waiters) > 0 && !yield(info, nil) {
					return
				}
			}
			// A short page is not the end, because the server also limits a response's size.
			if exact || len(locks) == 0 {
				return
			}
			after = locks[len(locks)-1].Name
		}
	}
}

// waitersOf returns the queues of the given locks, by name.
func (s *store) waitersOf(ctx context.Context, locks []lock) (map[string][]entry, error) {
	var names []string
	for _, l := range locks {
		if l.Queued != 0 {
			names = append(names, l.Name)
		}
	}
	waiters := map[string][]entry{}
	if names == nil {
		return waiters, nil
	}
	filter := bson.M{"name": bson.M{"$in": names}, "$expr": unexpired}
	for {
		page, err := find[entry](ctx, s.conn, s.gate.Do, waitersCollection, pageSize, bson.M{
			"filter": filter, "sort": bson.D{{Key: "name", Value: 1}, {Key: "ticket", Value: 1}},
			"projection": bson.M{"_id": 0, "address": 0, "wake": 0},
		})
		for _, e := range page {
			waiters[e.Name] = append(waiters[e.Name], e)
		}
		if len(page) < pageSize {
			return waiters, err
		}
		last := page[len(page)-1]
		filter["$or"] = []bson.M{
			{"name": last.Name, "ticket": bson.M{"$gt": last.Ticket}},
			{"name": bson.M{"$gt": last.Name}},
		}
	}
}

func describe(l lock, waiters []entry) driver.LockInfo {
	info := driver.LockInfo{Name: l.Name}
	for _, e := range l.Holders {
		if e.Expires.After(l.Now) {
			info.Holders = append(info.Holders, e.contender(l.Now))
		}
	}
	for _, e := range waiters {
		// A new holder stays in the queue for a moment.
		if !slices.ContainsFunc(info.Holders, func(c driver.Contender) bool { return c.Owner == e.Owner }) {
			info.Waiters = append(info.Waiters, e.contender(l.Now))
		}
	}
	return info
}

func (e *entry) contender(now time.Time) driver.Contender {
	return driver.Contender{
		Label: e.Label, Owner: e.Owner, Limit: e.Limit, Token: uint64(e.Token),
		Age: max(now.Sub(e.Since), 0), ExpiresIn: e.Expires.Sub(now), TTL: duration(e.TTL),
	}
}
